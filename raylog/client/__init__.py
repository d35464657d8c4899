"""What the commands, the console, data sets and the lab ask of a cluster. All but ``controller`` works with any Kafka.

- ``cluster`` has the cluster with its settings, and librdkafka's clients for it. ``connection`` sends what librdkafka has no
  request for.
- ``topics``, ``groups``, ``access``, ``transactions``, ``moves`` and ``controller`` show and change a subject each. Their answers
  are values that JSON can hold.
- ``facts`` looks up what ``raylog.doctor`` judges.
- ``redrive`` sends dead letters back.
"""
