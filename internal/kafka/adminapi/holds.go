package adminapi

import (
	"encoding/hex"
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The operations on the held keys of an ordered queue in one partition. Any node passes them to the
// partition's leader. They need cluster version 6.
const (
	// ListHolds needs DESCRIBE on the group and on the topic.
	ListHolds Operation[HoldsArguments, HoldPage] = "list_holds"
	// ResolveHolds needs READ on the group and on the topic, like a change of the group's offsets. It
	// returns a result for each head. After a retriable error it may still have been applied, and a
	// repetition then returns share.NotHeld.
	ResolveHolds Operation[ResolveArguments, []share.Resolved] = "resolve_holds"
)

// GroupPartition names a group's state in a partition.
type GroupPartition struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
}

// HoldsArguments are the arguments of ListHolds.
type HoldsArguments struct {
	GroupPartition
	// From is the lowest offset, and Limit the most holds, from 1 to share.HoldsMax.
	From  int64 `json:"from,omitempty"`
	Limit int   `json:"limit"`
	// Keys asks for the record keys, which only a caller with READ on the topic gets. The leader reads
	// a batch for each, so Limit must not exceed share.KeysMax.
	Keys bool `json:"keys,omitempty"`
}

// HoldPage is the result of ListHolds.
type HoldPage struct {
	// StateID is zero if the partition has no state for the group.
	StateID StateID `json:"state_id"`
	// Holds ascend by offset. More means that further ones follow.
	Holds []Hold `json:"holds"`
	More  bool   `json:"more"`
}

// Head is a share.Head.
type Head struct {
	Offset  int64  `json:"offset"`  // the offset of the record that has failed
	Retries uint32 `json:"retries"` // how often an operator has retried the record
}

// Hold is a held key.
type Hold struct {
	Head
	Attempts int `json:"attempts"` // the record's deliveries since its last retry
	// Waiting is the number of the key's later records that the partition's leader has read. It may
	// include deleted ones.
	Waiting int64 `json:"waiting"`
	// Key is the record key. It is null if you may not read the topic, or if the record is deleted or
	// could not be read in time.
	Key recordjson.Bytes `json:"key"`
	// KeyTruncated is true if the key has more than the 256 bytes that are shown, and else absent.
	KeyTruncated bool `json:"key_truncated,omitempty"`
}

// ResolveArguments are the arguments of ResolveHolds, as in a share.Resolution.
type ResolveArguments struct {
	GroupPartition
	Skip    bool    `json:"skip,omitempty"`
	StateID StateID `json:"state_id"`
	// Heads has 1 to share.HoldsMax elements.
	Heads []Head `json:"heads"`
}

// StateID is a share.StateID, which JSON has in hexadecimal.
type StateID share.StateID

// MarshalText implements encoding.TextMarshaler.
func (id StateID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, id[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *StateID) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(id)) {
		return errors.New("a state ID must have 32 hexadecimal digits")
	}
	_, err := hex.Decode(id[:], text)
	return err
}
