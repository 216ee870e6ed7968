package compat

import "time"

// The names that Version5Data refers to. Each topic has one partition.
const (
	// LearnedMirror is among Version4Data.Mirrors. It got dedup.by=key after its records were copied.
	LearnedMirror = "payouts"
	// PromotedTopic was a mirror with dedup.by=key, and was promoted by force.
	PromotedTopic = "settlements"

	// DelayGroup is a queue of DelayTopic that `oncemq group create` has made, with a long delay.
	DelayGroup       = "chargers"
	DelayTopic       = "charges"
	DelayDeadLetters = "dlq.chargers"
	DelayRetries     = "retry.chargers"

	// OutboxTopic gets the rows of the outbox.
	OutboxTopic = "transfers"
)

// Version5Topics are the topics that Version5Data describes.
var Version5Topics = []string{LearnedMirror, PromotedTopic, DelayTopic, DelayDeadLetters, DelayRetries, OutboxTopic}

// Version5Data is what an archive holds of the features of cluster version 5.
type Version5Data struct {
	// Promoted is the content of PromotedTopic, whose last record was written after the promotion.
	Promoted Mirror `json:"promoted"`
	// PromotedCheckpoint is the time of that topic's last checkpoint.
	PromotedCheckpoint time.Time    `json:"promoted_checkpoint"`
	Queue              DelayedQueue `json:"queue"`
	Outbox             Outbox       `json:"outbox"`
}

// DelayedQueue is the state of DelayGroup. Its other records are accepted.
type DelayedQueue struct {
	// Delayed is the offset of the record that waits for its second attempt.
	Delayed int64 `json:"delayed"`
	// Retried and Failed are the values of the two dead letters. The first is in DelayRetries, where
	// no worker has taken it.
	Retried string `json:"retried"`
	Failed  string `json:"failed"`
}

// Outbox is a PostgreSQL database with the outbox's tables.
type Outbox struct {
	// Dump has the lines that pg_dump has written, without comments, settings and psql's commands.
	Dump []string `json:"dump"`
	// Values are those of all rows, in their order. They have one record key.
	Values []string `json:"values"`
	// Stored is how many of them OutboxTopic has. The last of those is still pending, as after a crash
	// of the relay.
	Stored int64 `json:"stored"`
}
