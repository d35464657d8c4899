"""franz-go, a client in pure Go that is strict about the protocol; the scenarios are in ``go/``."""

import pytest


@pytest.mark.parametrize(
    "scenario",
    [
        "TestEveryCompressionRoundTrips",
        "TestRecordsKeepKeysHeadersNullsAndTimestamps",
        "TestProducerOptsInToVirtualBrokerIds",
        "TestFetchSessionOmitsQuietPartitions",
        "TestAutoCreatedTopic",
        "TestAcksNoneAndLeader",
        "TestTransactionsAreWholeOrNotThere",
        "TestGroupSharesCommitsAndResumes",
        "TestConsumerGroupAssignedByTheCoordinator",
        "TestStaticMemberKeepsItsPlace",
        "TestAdminTopics",
        "TestAdminOffsetsAndDeletedRecords",
        "TestWhatAUserInterfaceAsks",
    ],
)
def test_round_trip(go_clients, scenario: str) -> None:
    go_clients(scenario)
