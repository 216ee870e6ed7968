package sharedlimit

// Limit names a limit that users share, in the log, in errors and in the manual.
type Limit struct {
	Name string
	// Remedy says what an operator can do at the limit, as a command in lower case.
	Remedy string
}

// The limits. A test requires each of them in docs/reference/limits.md.
var (
	ShareSessions = define("share sessions of a node",
		"run fewer members of share groups, or raise group.share.max.share.sessions")
	ShareSessionMemory = define("partitions in the share sessions of a node",
		"run fewer members of share groups, subscribe them to fewer partitions, or add nodes")
	ShareGroups = define("share groups of a partition",
		"delete share groups that have members or unfinished records and are not needed, with oncemq group delete")
	Connections = define("connections to a node",
		"close unused clients, or raise max.connections and the open file limit")
	GroupState = define("state of a group coordinator",
		"delete abandoned groups with oncemq group delete --idle 30d, or set offsets.retention.minutes")
	GroupProtocols = define("alternative protocols at a group coordinator",
		"configure fewer assignors for consumers with large subscriptions")
	GroupConfigs = define("groups with configs",
		"delete the configs of unused groups")
	TransactionState = define("state of a transaction coordinator",
		"reuse transactional IDs, lower transactional.id.expiration.ms, or raise the memory limit")
	Producers = define("producers on a node",
		"reuse producers instead of creating one for each record, or raise producer.id.max.per.node")
	NodeReplicas = define("replicas on a node",
		"delete unused topics, add nodes, or raise partition.max.per.node and restart the node")
	ClusterPartitions = define("partitions of a cluster",
		"delete unused topics")
	HTTPRequests = define("HTTP requests of a node",
		"send fewer requests at a time, spread them over the nodes, or use a Kafka client")
)

var all []Limit

func define(name, remedy string) Limit {
	l := Limit{Name: name, Remedy: remedy}
	all = append(all, l)
	return l
}

// All returns every limit. The caller must not modify the result.
func All() []Limit { return all }

// Message returns the error message for a client that is rejected at the limit. It names no holder,
// because the client may have no right to know of other users.
func (l Limit) Message() string { return "limit reached on the " + l.Name + ": " + l.Remedy }
