package compat

import "fmt"

// The names that Version4Data refers to. Each topic has one partition.
const (
	// PlainMirror is a mirror of a topic with transactions.
	PlainMirror = "orders"
	// KeyedMirror is a mirror of a topic with dedup.by=key, in which duplicates have left gaps.
	KeyedMirror = "refunds"
	// QueueTopic is read by ShareGroup, whose dead letters go to QueueDeadLetters.
	QueueTopic       = "jobs"
	QueueDeadLetters = "dlq.jobs"
	ShareGroup       = "workers"
)

// Version4Data is what an archive holds of the features of cluster version 4.
type Version4Data struct {
	// Mirrors are by topic. Their groups' offsets and their checkpoints are among Manifest.Groups.
	Mirrors map[string]Mirror `json:"mirrors"`
	// SourceCluster is the ID of the cluster that the mirrors were copied from.
	SourceCluster string `json:"source_cluster"`
	Queue         Queue  `json:"queue"`
}

// Mirror is the committed content of a source's topic.
type Mirror struct {
	// Values are by offset. Each is also its record's key.
	Values    map[int64]string `json:"values"`
	EndOffset int64            `json:"end_offset"`
}

// Queue is the state of ShareGroup in QueueTopic.
type Queue struct {
	TopicID []byte `json:"topic_id"`
	// FirstOffset is where the group began. EndOffset is the topic's.
	FirstOffset int64 `json:"first_offset"`
	EndOffset   int64 `json:"end_offset"`
	// Unfinished has, by offset, how often each unfinished record was delivered.
	Unfinished map[int64]int16 `json:"unfinished"`
	// DeadLetters are the values in QueueDeadLetters.
	DeadLetters []string `json:"dead_letters"`
}

// JobValue returns the value of a record in QueueTopic.
func JobValue(offset int64) string { return fmt.Sprint("job ", offset) }

// Subscription returns how a worker reads the queue.
func (q Queue) Subscription() Subscription {
	return Subscription{Group: ShareGroup, Topic: QueueTopic, TopicID: [16]byte(q.TopicID)}
}
