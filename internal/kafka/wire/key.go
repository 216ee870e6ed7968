package wire

import "strconv"

// Key is a Kafka API key.
type Key int16

// The APIs that this package can frame.
const (
	KeyProduce                    Key = 0
	KeyFetch                      Key = 1
	KeyListOffsets                Key = 2
	KeyMetadata                   Key = 3
	KeyOffsetCommit               Key = 8
	KeyOffsetFetch                Key = 9
	KeyFindCoordinator            Key = 10
	KeyJoinGroup                  Key = 11
	KeyHeartbeat                  Key = 12
	KeyLeaveGroup                 Key = 13
	KeySyncGroup                  Key = 14
	KeyDescribeGroups             Key = 15
	KeyListGroups                 Key = 16
	KeyApiVersions                Key = 18
	KeyCreateTopics               Key = 19
	KeyDeleteTopics               Key = 20
	KeyDeleteRecords              Key = 21
	KeyInitProducerID             Key = 22
	KeyOffsetForLeaderEpoch       Key = 23
	KeyDescribeConfigs            Key = 32
	KeyAlterConfigs               Key = 33
	KeyDescribeLogDirs            Key = 35
	KeyCreatePartitions           Key = 37
	KeyDeleteGroups               Key = 42
	KeyElectLeaders               Key = 43
	KeyIncrementalAlterConfigs    Key = 44
	KeyListPartitionReassignments Key = 46
	KeyOffsetDelete               Key = 47
	KeyDescribeCluster            Key = 60
	KeyDescribeProducers          Key = 61
	KeyDescribeTopicPartitions    Key = 75
)

// decodeAmplification is the most bytes that decoding allocates per body byte, plus a few KiB in
// total. The worst case is a one-byte struct with a three-byte unknown tagged field, for which kmsg
// allocates a 336-byte map.
const decodeAmplification = 100

// DecodedBytes returns the most that Decode allocates, apart from a few KiB, for a body of the
// given size that passed CheckFrame.
func DecodedBytes(body int) int64 { return decodeAmplification * int64(min(body, listBytesMax)) }

// Request size limits, in bytes after the length field.
//
// 512 KiB times decodeAmplification is below 64 MiB, and fits a fetch of 15,000 partitions or
// 10,000 topic names of 50 bytes.
//
// The limit is lower where the response is much larger than the request: a 10-byte topic returns 1
// KiB of configs, a 1-byte coordinator key 80 bytes, and a 4-byte partition all its producers.
//
// SyncGroup has its own decoder, and a limit that fits all member IDs and assignments of a consumer
// group.
const (
	syncBytesMax   = 8 << 20
	listBytesMax   = 512 << 10
	createBytesMax = 128 << 10
	shortBytesMax  = 64 << 10 // a client ID (at most 32 KiB) and a few short fields or keys
)

// api describes the framing of one API.
type api struct {
	name     string
	flexible int16 // the first version with compact lengths and tagged fields (KIP-482)
	bytesMax int   // 0: only the caller's limit applies
}

func (k Key) api() (api, bool) {
	switch k {
	case KeyProduce:
		return api{"Produce", 9, 0}, true
	case KeyFetch:
		return api{"Fetch", 12, listBytesMax}, true
	case KeyListOffsets:
		return api{"ListOffsets", 6, listBytesMax}, true
	case KeyMetadata:
		return api{"Metadata", 9, listBytesMax}, true
	case KeyOffsetCommit:
		return api{"OffsetCommit", 8, listBytesMax}, true
	case KeyOffsetFetch:
		return api{"OffsetFetch", 6, listBytesMax}, true
	case KeyFindCoordinator:
		return api{"FindCoordinator", 3, shortBytesMax}, true
	case KeyJoinGroup:
		return api{"JoinGroup", 6, listBytesMax}, true
	case KeyHeartbeat:
		return api{"Heartbeat", 4, shortBytesMax}, true
	case KeyLeaveGroup:
		return api{"LeaveGroup", 4, listBytesMax}, true
	case KeySyncGroup:
		return api{"SyncGroup", 4, syncBytesMax}, true
	case KeyDescribeGroups:
		return api{"DescribeGroups", 5, shortBytesMax}, true
	case KeyListGroups:
		return api{"ListGroups", 3, shortBytesMax}, true
	case KeyApiVersions:
		return api{"ApiVersions", 3, shortBytesMax}, true
	case KeyCreateTopics:
		return api{"CreateTopics", 5, createBytesMax}, true
	case KeyDeleteTopics:
		return api{"DeleteTopics", 4, listBytesMax}, true
	case KeyDeleteRecords:
		return api{"DeleteRecords", 2, listBytesMax}, true
	case KeyInitProducerID:
		return api{"InitProducerId", 2, shortBytesMax}, true
	case KeyDescribeConfigs:
		return api{"DescribeConfigs", 4, listBytesMax}, true
	case KeyAlterConfigs:
		return api{"AlterConfigs", 2, listBytesMax}, true
	case KeyCreatePartitions:
		return api{"CreatePartitions", 2, listBytesMax}, true
	case KeyDeleteGroups:
		return api{"DeleteGroups", 2, listBytesMax}, true
	case KeyElectLeaders:
		return api{"ElectLeaders", 2, listBytesMax}, true
	case KeyIncrementalAlterConfigs:
		return api{"IncrementalAlterConfigs", 1, listBytesMax}, true
	case KeyOffsetForLeaderEpoch:
		return api{"OffsetForLeaderEpoch", 4, listBytesMax}, true
	case KeyDescribeLogDirs:
		return api{"DescribeLogDirs", 2, listBytesMax}, true
	case KeyListPartitionReassignments:
		return api{"ListPartitionReassignments", 0, listBytesMax}, true
	case KeyOffsetDelete:
		return api{"OffsetDelete", 1, listBytesMax}, true // no served version is flexible
	case KeyDescribeCluster:
		return api{"DescribeCluster", 0, shortBytesMax}, true
	case KeyDescribeProducers:
		return api{"DescribeProducers", 0, shortBytesMax}, true
	case KeyDescribeTopicPartitions:
		return api{"DescribeTopicPartitions", 0, listBytesMax}, true
	}
	return api{}, false
}

// String returns the API's protocol name, or its number if it is unknown.
func (k Key) String() string {
	if a, ok := k.api(); ok {
		return a.name
	}
	return "API key " + strconv.Itoa(int(k))
}

// Flexible reports whether a version uses compact lengths and tagged fields (KIP-482).
func (k Key) Flexible(version int16) bool {
	a, ok := k.api()
	return ok && version >= a.flexible
}
