// Tests of the built-in schema registry, at RAYLOG_REGISTRY. Together they send each request of franz-go's sr.Client.

package interop

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
)

func registry() *sr.Client {
	client := sr.HTTPClient(&http.Client{Timeout: patience})
	return must(sr.NewClient(sr.URLs(os.Getenv("RAYLOG_REGISTRY")), client))
}

func avroRecord(name, fieldType string) sr.Schema {
	return sr.Schema{Schema: fmt.Sprintf(`{"type":"record","name":%q,"fields":[{"name":"a","type":%q}]}`, name, fieldType)}
}

func expectEqual[T any](t *testing.T, found, expected T) {
	t.Helper()
	if !reflect.DeepEqual(found, expected) {
		t.Errorf("found %+v, expected %+v", found, expected)
	}
}

// errorCode returns the registry's error code of a call, or 0.
func errorCode(_ any, err error) int {
	if response, ok := errors.AsType[*sr.ResponseError](err); ok {
		return response.ErrorCode
	}
	return must(0, err)
}

func TestRegistryLookups(t *testing.T) {
	ctx, client, subject := t.Context(), registry(), "go/look ups"
	expectEqual(t, len(must(client.SupportedTypes(ctx))), 3)
	schema := avroRecord("Found", "int")
	first := must(client.CreateSchema(ctx, subject, schema))
	second := must(client.CreateSchema(ctx, subject, avroRecord("Found", "long")))
	expectEqual(t, must(client.RegisterSchema(ctx, subject, schema, -1, -1)), first.ID)
	expectEqual(t, must(client.LookupSchema(sr.WithParams(ctx, sr.Normalize), subject, schema)), first)
	expectEqual(t, must(client.SchemaByID(sr.WithParams(ctx, sr.FetchMaxID, sr.Subject(subject)), first.ID)), schema)
	expectEqual(t, must(client.SchemaByGUID(ctx, first.GUID)).Schema, schema)
	expectEqual(t, must(client.SchemaIDsByGUID(ctx, first.GUID)), []sr.ContextID{{Context: ".", ID: first.ID}})
	expectEqual(t, must(client.SchemaByVersion(ctx, subject, -1)), second)
	expectEqual(t, must(client.SchemaTextByID(ctx, first.ID)), schema.Schema)
	expectEqual(t, must(client.SchemaTextByVersion(ctx, subject, 1)), schema.Schema)
	expectEqual(t, must(client.SchemaUsagesByID(ctx, first.ID)), []sr.SubjectSchema{first})
	expectEqual(t, must(client.SchemaVersionsByID(ctx, second.ID)), []sr.SubjectVersion{{Subject: subject, Version: 2}})
	expectEqual(t, must(client.SubjectsByID(ctx, first.ID)), []string{subject})
	expectEqual(t, must(client.SubjectVersions(ctx, subject)), []int{1, 2})
	expectEqual(t, must(client.Schemas(ctx, subject)), []sr.SubjectSchema{first, second})
	prefix := sr.SubjectPrefix("go/")
	expectEqual(t, must(client.Subjects(sr.WithParams(ctx, prefix))), []string{subject})
	expectEqual(t, must(client.AllSchemas(sr.WithParams(ctx, prefix, sr.LatestOnly))), []sr.SubjectSchema{second})
	expectEqual(t, must(client.AllSchemas(sr.WithParams(ctx, prefix, sr.Offset(1), sr.Limit(1)))), []sr.SubjectSchema{second})
	expectEqual(t, errorCode(client.SchemaByVersion(ctx, subject, 3)), 40402)
	expectEqual(t, errorCode(client.CreateSchema(ctx, subject, avroRecord("Found", "Undefined"))), 42201)
}

func TestRegistryReferencesAndDeletion(t *testing.T) {
	ctx, client := t.Context(), registry()
	must(client.CreateSchema(ctx, "go-part", sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; message Part {}`}))
	whole := must(client.CreateSchema(ctx, "go-whole", sr.Schema{
		Type:       sr.TypeProtobuf,
		Schema:     `syntax = "proto3"; import "part.proto"; message Whole { map<string, Part> parts = 1; }`,
		References: []sr.SchemaReference{{Name: "part.proto", Subject: "go-part", Version: 1}},
	}))
	descriptor := must(client.SchemaByID(sr.WithParams(ctx, sr.Format("serialized")), whole.ID))
	expectEqual(t, descriptor.Schema == whole.Schema.Schema, false)
	expectEqual(t, must(client.LookupSchema(ctx, "go-whole", descriptor)), whole)
	expectEqual(t, must(client.SchemaTextByID(ctx, whole.ID)), whole.Schema.Schema)
	expectEqual(t, must(client.SchemaReferences(ctx, "go-part", 1)), []sr.SubjectSchema{whole})
	expectEqual(t, errorCode(client.DeleteSubject(ctx, "go-part", sr.SoftDelete)), 42206)
	expectEqual(t, errorCode(nil, client.DeleteSchema(ctx, "go-whole", 1, sr.HardDelete)), 40407)
	expectEqual(t, client.DeleteSchema(ctx, "go-whole", 1, sr.SoftDelete), nil)
	expectEqual(t, must(client.SubjectVersions(sr.WithParams(ctx, sr.ShowDeleted), "go-whole")), []int{1})
	expectEqual(t, must(client.Subjects(sr.WithParams(ctx, sr.DeletedOnly, sr.SubjectPrefix("go-")))), []string{"go-whole"})
	expectEqual(t, client.DeleteSchema(ctx, "go-whole", 1, sr.HardDelete), nil)
	expectEqual(t, errorCode(client.SchemaByID(ctx, whole.ID)), 40403)
	expectEqual(t, must(client.DeleteSubject(ctx, "go-part", sr.SoftDelete)), []int{1})
	expectEqual(t, must(client.DeleteSubject(ctx, "go-part", sr.HardDelete)), []int{1})
}

func TestRegistryCompatibilityAndContracts(t *testing.T) {
	ctx, client, subject := t.Context(), registry(), "go-levels"
	must(client.CreateSchema(ctx, subject, avroRecord("Level", "long")))
	narrower := avroRecord("Level", "int")
	for _, version := range []int{1, -1, -2} { // -1 is the latest version, and -2 all versions
		verdict := must(client.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), subject, version, narrower))
		expectEqual(t, !verdict.Is && len(verdict.Messages) > 0, true)
	}
	expectEqual(t, errorCode(client.CreateSchema(ctx, subject, narrower)), 40901)
	owner := &sr.SchemaMetadata{Properties: map[string]string{"owner": "go"}}
	forward := sr.CompatibilityResult{Subject: subject, Level: sr.CompatForward, DefaultMetadata: owner}
	expectEqual(t, client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatForward, DefaultMetadata: owner}, subject)[0], forward)
	expectEqual(t, client.Compatibility(ctx, subject)[0], forward)
	rule := sr.SchemaRule{Name: "positive", Kind: sr.SchemaRuleKindCondition, Mode: sr.SchemaRuleModeWrite, Type: "CEL", Expr: "message.a > 0"}
	narrower.SchemaRuleSet = &sr.SchemaRuleSet{DomainRules: []sr.SchemaRule{rule}}
	created := must(client.CreateSchema(ctx, subject, narrower))
	expectEqual(t, created.SchemaMetadata.Properties["owner"], "go")
	expectEqual(t, created.SchemaRuleSet, narrower.SchemaRuleSet)
	expectEqual(t, client.ResetCompatibility(ctx, subject)[0].Err, nil)
	expectEqual(t, errorCode(nil, client.Compatibility(ctx, subject)[0].Err), 40408)
	expectEqual(t, client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull})[0].Err, nil)
	expectEqual(t, client.Compatibility(sr.WithParams(ctx, sr.DefaultToGlobal), subject)[0].Level, sr.CompatFull)
	expectEqual(t, client.ResetCompatibility(ctx)[0].Err, nil)
	expectEqual(t, client.Compatibility(ctx)[0].Level, sr.CompatBackward)
}

func TestRegistryModes(t *testing.T) {
	ctx, client, subject := t.Context(), registry(), "go-modes"
	expectEqual(t, client.Mode(ctx)[0], sr.ModeResult{Mode: sr.ModeReadWrite})
	expectEqual(t, client.SetMode(ctx, sr.ModeImport, subject)[0].Err, nil)
	imported := must(client.CreateSchemaWithIDAndVersion(ctx, subject, avroRecord("Imported", "int"), 7000, 5))
	expectEqual(t, []int{imported.ID, imported.Version}, []int{7000, 5})
	expectEqual(t, client.SetMode(ctx, sr.ModeReadOnly, subject)[0].Err, nil)
	expectEqual(t, client.Mode(ctx, subject)[0].Mode, sr.ModeReadOnly)
	expectEqual(t, errorCode(client.CreateSchema(ctx, subject, avroRecord("Imported", "long"))), 42205)
	expectEqual(t, errorCode(nil, client.SetMode(ctx, sr.ModeImport, subject)[0].Err), 42205)
	expectEqual(t, client.SetMode(sr.WithParams(ctx, sr.Force), sr.ModeImport, subject)[0].Err, nil)
	expectEqual(t, client.ResetMode(ctx, subject)[0].Err, nil)
	next := must(client.CreateSchema(ctx, subject, avroRecord("Imported", "long")))
	expectEqual(t, next.Version, 6)
	expectEqual(t, next.ID > imported.ID+1_000_000, true) // the other registry may have deleted higher ids
}

func TestRegistryContexts(t *testing.T) {
	ctx, client, schema := t.Context(), registry(), avroRecord("Staged", "int")
	staging := sr.InContext(ctx, ".staging")
	expectEqual(t, must(client.RegisterSchema(staging, "go-staged", schema, -1, -1)), 1)
	expectEqual(t, must(client.CreateSchema(staging, "go-staged", schema)).ID, 1)
	expectEqual(t, must(client.SchemaByID(staging, 1)), schema)
	expectEqual(t, must(client.Subjects(staging)), []string{":.staging:go-staged"})
	expectEqual(t, must(client.Contexts(ctx)), []string{".", ".staging"})
	expectEqual(t, must(client.Contexts(sr.WithParams(ctx, sr.ContextPrefix(".stag")))), []string{".staging"})
	expectEqual(t, errorCode(nil, client.DeleteContext(ctx, ".staging")), 42211)
	must(client.DeleteSubject(staging, "go-staged", sr.SoftDelete))
	must(client.DeleteSubject(staging, "go-staged", sr.HardDelete))
	expectEqual(t, client.DeleteContext(ctx, ".staging"), nil)
	expectEqual(t, slices.Contains(must(client.Contexts(ctx)), ".staging"), false)
}

func TestRegistrySerde(t *testing.T) {
	type order struct{ Count int }
	topic := "go-serde"
	createTopic(t, topic, 1)
	ctx, kafka := connect(t, kgo.ConsumeTopics(topic))
	schema := sr.Schema{Type: sr.TypeJSON, Schema: `{"type":"object","properties":{"Count":{"type":"integer"}}}`}
	serde := sr.NewSerde(sr.EncodeFn(json.Marshal), sr.DecodeFn(json.Unmarshal))
	serde.Register(must(registry().CreateSchema(ctx, topic+"-value", schema)).ID, order{})
	must(kafka.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: serde.MustEncode(order{3})}).First())
	fetches := kafka.PollRecords(ctx, 1)
	value := must(fetches.Records(), fetches.Err())[0].Value
	expectEqual(t, must(serde.DecodeNew(value)), any(&order{3}))
	id, _, err := serde.DecodeID(value)
	expectEqual(t, must(registry().SchemaByID(ctx, must(id, err))), schema)
}
