package request

import "github.com/twmb/franz-go/pkg/kmsg"

// The authorized operations of each resource type (KIP-430), with one bit per ACL operation. There
// are no ACLs, so every client may perform all operations that Kafka defines for the type.
const (
	TopicOperations int32 = commonOperations | 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationWrite |
		1<<kmsg.ACLOperationCreate | 1<<kmsg.ACLOperationDelete | 1<<kmsg.ACLOperationAlter
	GroupOperations   int32 = commonOperations | 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationDelete
	ClusterOperations int32 = commonOperations | 1<<kmsg.ACLOperationCreate | 1<<kmsg.ACLOperationAlter |
		1<<kmsg.ACLOperationClusterAction | 1<<kmsg.ACLOperationIdempotentWrite

	commonOperations = 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs | 1<<kmsg.ACLOperationAlterConfigs
)
