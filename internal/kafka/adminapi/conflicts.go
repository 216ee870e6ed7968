package adminapi

import "github.com/oncemq/oncemq/internal/kafka/recordjson"

// ReadConflicts returns a page of the conflicts of a topic, oldest first. It needs READ on that
// topic, and leaves out those of earlier topics with its name.
const ReadConflicts Operation[ConflictsArguments, ConflictPage] = "read_conflicts"

// The limits of a ConflictPage. JSON can take six bytes for each byte of a record.
const (
	ConflictsMax         = 1000
	ConflictPageBytesMax = 2 << 20
)

// ConflictsArguments are the arguments of ReadConflicts.
type ConflictsArguments struct {
	Topic string `json:"topic"`
	// Key, if not empty, selects the conflicts of one idempotency key.
	Key []byte `json:"key,omitempty"`
	// From is the lowest Conflict.Position, and Since the earliest Conflict.Received.
	From  int64 `json:"from,omitempty"`
	Since int64 `json:"since,omitempty"`
	// Limit is the most conflicts, from 1 to ConflictsMax. MaxBytes limits their keys, values and
	// headers together, from 1 to ConflictPageBytesMax. A conflict that exceeds it alone is
	// truncated.
	Limit    int `json:"limit"`
	MaxBytes int `json:"max_bytes"`
}

// ConflictPage is the result of ReadConflicts.
type ConflictPage struct {
	// Redirect, if not 0, is the node to ask instead.
	Redirect  int32      `json:"redirect,omitempty"`
	Conflicts []Conflict `json:"conflicts"`
	// Next is the From of the following page. More means that the end has not been reached. A page
	// can be empty even then, because topics share the log that is searched.
	Next int64 `json:"next"`
	More bool  `json:"more"`
	// Incomplete, on the last page for a Key, says why a conflict may be missing.
	Incomplete string `json:"incomplete,omitempty"`
}

// Conflict is a record that had a known idempotency key and another payload.
type Conflict struct {
	Position int64 `json:"position"` // the conflict's offset in its partition of __dedup_conflicts
	Received int64 `json:"received"` // when the conflict was written, in Unix milliseconds
	// Partition is the partition to which the record was sent.
	Partition      int32            `json:"partition"`
	IdempotencyKey recordjson.Bytes `json:"idempotency_key"`
	// Original is the stored record with that key. It is null if that was not committed yet.
	Original  *RecordLocation  `json:"original"`
	Timestamp int64            `json:"ts"` // as the producer sent it, in Unix milliseconds
	Key       recordjson.Bytes `json:"key"`
	Value     recordjson.Bytes `json:"value"`
	Headers   []RecordHeader   `json:"headers"`
	// Truncated means that the keys, the value or the headers are incomplete.
	Truncated bool `json:"truncated"`
	// Rejected means that the sender got an error, and may have sent the record under a new key.
	Rejected bool `json:"rejected"`
}

// RecordLocation is the place of a record in its topic.
type RecordLocation struct {
	Partition int32 `json:"partition"`
	Offset    int64 `json:"offset"`
}

// RecordHeader is a header of a record.
type RecordHeader struct {
	Name  recordjson.Bytes `json:"name"`
	Value recordjson.Bytes `json:"value"`
}
