"""The audit log: records changes, denied requests and failed authentication in a topic (docs/guides/audit-log.md).

- ``apis`` classifies every API, and wraps the handlers of those that change something.
- ``changes`` describes the changes that a request asks for, and ``settings`` keeps secrets out of the descriptions.
- ``results`` reads results and denials from responses.
- ``log`` decides what is recorded when, and ``repeats`` limits the rate of repeated events.
- ``shares`` divides the memory for queued and repeated events between their sources.
- ``records`` defines the JSON records, and ``writer`` appends them to the topic.
"""
