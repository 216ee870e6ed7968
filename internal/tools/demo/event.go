package demo

import "github.com/oncemq/oncemq/internal/kafka/batch"

// Event is one step of a run, and one line of `oncemq demo --json`. Type says which other fields
// are set. An event is never modified after it is emitted.
//
// A scene is a TypeScene event, a TypeCluster event, the attempts, and a TypeResult event. An
// attempt is a TypeRequest, a TypeResponse and a TypeAttempt event; several can be in flight.
// TypeCluster and TypeNote events occur anywhere in a scene. TypeSummary ends the run.
type Event struct {
	// Type is "scene", "cluster", "note", "request", "response", "attempt", "result" or "summary".
	Type Type `json:"type"`
	// Scene is "without_idempotence", "with_idempotence", "without_keys", "with_keys",
	// "kill_leader", "overflow_window", "two_sends", "restarted_producer" or "two_producers". The
	// summary has none.
	Scene Scene  `json:"scene,omitempty"`
	Title string `json:"title,omitempty"` // the title of a scene that starts
	// Text is the event in full sentences. A cluster event has none.
	Text string `json:"text,omitempty"`

	Cluster  *Cluster  `json:"cluster,omitempty"`  // in cluster events
	Request  *Request  `json:"request,omitempty"`  // in request, response and attempt events
	Response *Response `json:"response,omitempty"` // in response events
	Attempt  *Attempt  `json:"attempt,omitempty"`  // in attempt events
	Result   *Result   `json:"result,omitempty"`   // in result events, which end a scene
	*Summary
}

// Type is the kind of an Event.
type Type string

// The event types, with the fields that they set.
const (
	TypeScene    Type = "scene"    // Title: a scene starts, with new brokers and an empty log
	TypeCluster  Type = "cluster"  // Cluster: the nodes or the log have changed
	TypeNote     Type = "note"     // something happens between attempts, such as a kill
	TypeRequest  Type = "request"  // Request: a producer sends a batch
	TypeResponse Type = "response" // Request, Response: the request ends
	TypeAttempt  Type = "attempt"  // Request, Attempt: a row of the table
	TypeResult   Type = "result"   // Result: the scene ends
	TypeSummary  Type = "summary"  // Summary: the run ends
)

// Scene names a scene.
type Scene string

// The scenes, in the order in which they run. The first four always run.
const (
	SceneWithoutIdempotence Scene = "without_idempotence"
	SceneWithIdempotence    Scene = "with_idempotence"
	SceneWithoutKeys        Scene = "without_keys"
	SceneWithKeys           Scene = "with_keys"
	SceneKillLeader         Scene = "kill_leader"
	SceneOverflowWindow     Scene = "overflow_window"
	SceneTwoSends           Scene = "two_sends"
	SceneRestartedProducer  Scene = "restarted_producer"
	SceneTwoProducers       Scene = "two_producers"
)

// Cluster is the state of the brokers and of the topic's partition 0.
type Cluster struct {
	Topic string `json:"topic"`
	Nodes []Node `json:"nodes"` // ascending by ID
	// HighWatermark is the offset after the last record that a majority has on disk.
	HighWatermark batch.Offset `json:"high_watermark"`
	// Log holds the records below the high watermark, as last fetched from the leader.
	Log []Record `json:"log"`
	// AddedPartition is partition 1, once the scene "with_keys" has added it.
	AddedPartition *AddedPartition `json:"added_partition,omitempty"`
}

// AddedPartition is the state of partition 1.
type AddedPartition struct {
	Leader  int `json:"leader"`  // the leader's node ID
	Records int `json:"records"` // the number of records in its log
}

// Node is a broker and its replica of the partition.
type Node struct {
	ID    int   `json:"id"`    // the node ID, from 1
	Role  Role  `json:"role"`  // "leader" or "follower"
	State State `json:"state"` // "up", "slow" or "down"
	// LogEnd is the offset after the last committed record that the replica has on disk. For a node
	// that is down it is the last value read.
	LogEnd batch.Offset `json:"log_end"`
}

// Role is a replica's role in its partition.
type Role string

// The roles. A node that is down is a follower.
const (
	RoleLeader   Role = "leader"
	RoleFollower Role = "follower"
)

// State is what the demo has done to a node.
type State string

// The states of a node.
const (
	StateUp   State = "up"
	StateSlow State = "slow" // its fsyncs do not return
	StateDown State = "down"
)

// Payment is the content of a record.
type Payment struct {
	Invoice string `json:"invoice"` // the invoice that is paid
	Amount  string `json:"amount"`  // for example "40.00"
}

// Record is a payment in the log.
type Record struct {
	Offset batch.Offset `json:"offset"` // the record's offset
	Payment
	ProducerID batch.ProducerID `json:"producer_id"` // -1 without idempotence
	Sequence   batch.Sequence   `json:"sequence"`    // -1 without idempotence
	// Duplicate means that the same payment is also at a lower offset.
	Duplicate bool `json:"duplicate"`
}

// Request is a produce request with one batch, as it was sent.
type Request struct {
	// Number counts the requests of a scene from 1.
	Number int `json:"number"`
	// Producer names the client instance: "A", "B", "C" or "D".
	Producer  string `json:"producer"`
	Node      int    `json:"node"`      // the receiver
	Partition int32  `json:"partition"` // the partition to which the batch is sent
	// Retry means that the producer has sent the same batch before.
	Retry          bool             `json:"retry"`
	ProducerID     batch.ProducerID `json:"producer_id"` // -1 without idempotence
	Epoch          batch.Epoch      `json:"epoch"`       // -1 without idempotence
	Sequence       batch.Sequence   `json:"sequence"`    // the first record's sequence, or -1
	Payments       []Payment        `json:"payments"`
	IdempotencyKey string           `json:"idempotency_key,omitempty"` // the first record's idempotency key
}

// Response is how a request ended for its producer.
type Response struct {
	// Outcome is "acknowledged", "timed_out", "disconnected" or "rejected".
	Outcome Outcome `json:"outcome"`
	// Offset is -1 unless acknowledged, and negative if the original is in another partition.
	Offset batch.Offset `json:"offset"`
	Error  string       `json:"error,omitempty"` // Kafka's name of the error code
}

// Outcome is the kind of a Response.
type Outcome string

// The outcomes of a request.
const (
	OutcomeAcknowledged Outcome = "acknowledged"
	OutcomeTimedOut     Outcome = "timed_out"
	OutcomeDisconnected Outcome = "disconnected" // the connection closed before the response
	OutcomeRejected     Outcome = "rejected"
)

// Attempt is what the leader made of a request. For a batch whose response is still outstanding it
// precedes the TypeResponse event.
type Attempt struct {
	// ExpectedSequence is the next sequence in the leader's state for the producer before the
	// request: 0 if it had no state, and -1 without idempotence.
	ExpectedSequence batch.Sequence `json:"expected_sequence"`
	// Action is "appended", "deduplicated" (a retry), "dropped" (by idempotency key) or "rejected".
	Action Action `json:"action"`
	// Offset is where the batch was appended, where the leader's window has it, or where the record
	// with its idempotency key is in the same partition; otherwise -1.
	Offset batch.Offset `json:"offset"`
	// LogEnd is the high watermark after the request.
	LogEnd batch.Offset `json:"log_end"`
	// Window holds the first sequences of the producer's batches that the leader remembers after
	// the request, oldest first.
	Window []batch.Sequence `json:"window"`
	// Row is the attempt in words, as the demo's table shows it.
	Row Row `json:"row"`
}

// Action is what a leader did with a batch.
type Action string

// The actions of a leader.
const (
	ActionAppended     Action = "appended"
	ActionDeduplicated Action = "deduplicated"
	ActionDropped      Action = "dropped" // a new batch, whose idempotency key is stored
	ActionRejected     Action = "rejected"
)

// Row holds the cells of an attempt's row in the table, as short phrases.
type Row struct {
	Attempt       string `json:"attempt"`        // which attempt it is
	BatchCarries  string `json:"batch_carries"`  // what the batch carries
	LeaderExpects string `json:"leader_expects"` // what the leader expects
	LeaderDoes    string `json:"leader_does"`    // what the leader does
	LogAfter      string `json:"log_after"`      // the log afterward
}

// Result counts the copies of the scene's first payment in the log.
type Result struct {
	Payment
	Copies  int            `json:"copies"`  // how often the log holds the first payment
	Offsets []batch.Offset `json:"offsets"` // where the log holds it
	// GuaranteesHeld is false if the brokers broke a guarantee in this scene.
	GuaranteesHeld bool `json:"guarantees_held"`
}

// Summary compares the first four scenes.
type Summary struct {
	CopiesWithoutIdempotence int `json:"copies_without_idempotence"` // copies in scene 1
	CopiesWithIdempotence    int `json:"copies_with_idempotence"`    // copies in scene 2
	CopiesWithoutKeys        int `json:"copies_without_keys"`        // copies in scene 3
	CopiesWithKeys           int `json:"copies_with_keys"`           // copies in scene 4
	// GuaranteesHeld is false if the brokers broke a guarantee in any scene.
	GuaranteesHeld bool `json:"guarantees_held"`
}
