package wire

import "strconv"

// Key is a Kafka API key.
type Key int16

// The APIs that this package can frame.
const (
	KeyProduce                      Key = 0
	KeyFetch                        Key = 1
	KeyListOffsets                  Key = 2
	KeyMetadata                     Key = 3
	KeyOffsetCommit                 Key = 8
	KeyOffsetFetch                  Key = 9
	KeyFindCoordinator              Key = 10
	KeyJoinGroup                    Key = 11
	KeyHeartbeat                    Key = 12
	KeyLeaveGroup                   Key = 13
	KeySyncGroup                    Key = 14
	KeyDescribeGroups               Key = 15
	KeyListGroups                   Key = 16
	KeySaslHandshake                Key = 17
	KeyApiVersions                  Key = 18
	KeyCreateTopics                 Key = 19
	KeyDeleteTopics                 Key = 20
	KeyDeleteRecords                Key = 21
	KeyInitProducerID               Key = 22
	KeyOffsetForLeaderEpoch         Key = 23
	KeyDescribeACLs                 Key = 29
	KeyCreateACLs                   Key = 30
	KeyDeleteACLs                   Key = 31
	KeyDescribeConfigs              Key = 32
	KeyAlterConfigs                 Key = 33
	KeyDescribeLogDirs              Key = 35
	KeySaslAuthenticate             Key = 36
	KeyCreatePartitions             Key = 37
	KeyDeleteGroups                 Key = 42
	KeyElectLeaders                 Key = 43
	KeyIncrementalAlterConfigs      Key = 44
	KeyAlterPartitionReassignments  Key = 45
	KeyListPartitionReassignments   Key = 46
	KeyOffsetDelete                 Key = 47
	KeyDescribeClientQuotas         Key = 48
	KeyAlterClientQuotas            Key = 49
	KeyDescribeUserScramCredentials Key = 50
	KeyAlterUserScramCredentials    Key = 51
	KeyDescribeQuorum               Key = 55
	KeyUpdateFeatures               Key = 57
	KeyDescribeCluster              Key = 60
	KeyDescribeProducers            Key = 61
	KeyUnregisterBroker             Key = 64
	KeyConsumerGroupHeartbeat       Key = 68
	KeyConsumerGroupDescribe        Key = 69
	KeyListConfigResources          Key = 74
	KeyDescribeTopicPartitions      Key = 75

	// KeyAdmin is OnceMQ's own API, far from the keys of Kafka and of other brokers.
	KeyAdmin Key = 20300
)

// String returns the API's protocol name, or its number if it is unknown.
func (k Key) String() string {
	if a := k.api(); a != nil {
		return a.name
	}
	return "API key " + strconv.Itoa(int(k))
}

// Flexible reports whether a version uses compact lengths and tagged fields (KIP-482).
func (k Key) Flexible(version int16) bool {
	a := k.api()
	return a != nil && version >= a.flexible
}
