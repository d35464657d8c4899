// The franz-go version of tests/harness/numbered_producer.py. Its only setting is "withoutIdempotence".
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	topic := os.Args[2]
	partitions, err := strconv.Atoi(os.Args[3])
	check(err)
	pause, err := time.ParseDuration(os.Args[4] + "ms")
	check(err)
	var settings struct{ WithoutIdempotence bool }
	check(json.Unmarshal([]byte(os.Args[5]), &settings))
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ClientID(topic), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if settings.WithoutIdempotence {
		options = append(options, kgo.DisableIdempotentWrite(), kgo.RecordRetries(0))
	}
	client, err := kgo.NewClient(options...)
	check(err)
	running, stop := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	var reports strings.Builder
	for number := 0; running.Err() == nil; number++ {
		for partition := range partitions {
			record := &kgo.Record{Topic: topic, Partition: int32(partition), Value: []byte(strconv.Itoa(number))}
			client.Produce(context.Background(), record, func(record *kgo.Record, err error) {
				check(err)
				fmt.Fprintln(&reports, record.Partition, number, record.Offset)
			})
		}
		time.Sleep(pause)
	}
	check(client.Flush(context.Background()))
	fmt.Print(reports.String())
}
