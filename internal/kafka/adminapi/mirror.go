package adminapi

import (
	"encoding/json"
	"fmt"
)

// A mirror is a read-only topic with the committed records of a topic in another cluster, at the
// same offsets. docs/design/mirroring.md describes it.
const (
	// CopierClientID is the client ID of the only writer of mirrors. Its requests can change no other
	// topic. The ID proves nothing, so they also need Alter on the cluster.
	CopierClientID = "oncemq-mirror"
	// CheckpointGroup is the consumer group whose committed offsets are the mirrors' checkpoints.
	// Their metadata is a Checkpoint.
	CheckpointGroup = "oncemq-mirror"
	// MirroredBytesMax limits a mirrored batch, whatever the mirror's max.message.bytes.
	MirroredBytesMax = 64 << 20
)

// The operations on mirrors. Any node serves them.
const (
	// CreateMirror creates a topic as a mirror, with the default replication factor unless another is
	// given. It needs Alter on the cluster and the right to create the topic, and fails like
	// CreateTopics, or because the cluster version is below 4.
	CreateMirror Operation[NewMirror, struct{}] = "create_mirror"
	// DescribeMirrors returns the mirrors that the client may describe, ordered by name. It reflects
	// every change that was committed before the call.
	DescribeMirrors Operation[DescribeMirrorsArguments, []Mirror] = "describe_mirrors"
	// SetMirrorState returns once no node accepts a write that the new state forbids. It needs Alter on
	// the cluster, and can be repeated. After an error, some of the topics may have changed.
	SetMirrorState Operation[MirrorChange, struct{}] = "set_mirror_state"
)

// MirrorSource identifies the topic that a mirror copies.
type MirrorSource struct {
	Cluster string   `json:"cluster"` // as in a Metadata response
	Topic   [16]byte `json:"topic"`
}

// NewMirror is the argument of CreateMirror.
type NewMirror struct {
	Topic       string            `json:"topic"`
	Partitions  int32             `json:"partitions"`
	Replication int16             `json:"replication,omitempty"`
	Configs     map[string]string `json:"configs,omitempty"`
	Source      MirrorSource      `json:"source"`
	// Overridden names the configs that the copier must not take from the source.
	Overridden []string `json:"overridden,omitempty"`
	// ValidateOnly means that nothing is created.
	ValidateOnly bool `json:"validate_only,omitempty"`
}

// DescribeMirrorsArguments are the arguments of DescribeMirrors.
type DescribeMirrorsArguments struct {
	// Topic, if not empty, selects the mirror with this name.
	Topic string `json:"topic,omitempty"`
}

// Mirror describes a mirror.
type Mirror struct {
	Topic      string       `json:"topic"`
	ID         [16]byte     `json:"id"`
	Partitions int32        `json:"partitions"`
	Source     MirrorSource `json:"source"`
	Overridden []string     `json:"overridden,omitempty"` // see NewMirror
	Created    int64        `json:"created"`              // in Unix milliseconds
	State      MirrorState  `json:"state"`
}

// MirrorState says who may write to a topic that was created as a mirror.
type MirrorState string

// The values of MirrorState. A mirror moves freely between the first two, and from the second to the
// third, which is final.
const (
	// MirrorCopying accepts only the copier.
	MirrorCopying MirrorState = "copying"
	// MirrorSealed accepts no writer.
	MirrorSealed MirrorState = "sealed"
	// MirrorPromoted is an ordinary topic.
	MirrorPromoted MirrorState = "promoted"
)

// MirrorChangeTopicsMax limits MirrorChange.Topics, so that it fits a request.
const MirrorChangeTopicsMax = 500

// MirrorChange is the argument of SetMirrorState. Promotion fails for a mirror that is not sealed. A
// topic that is no mirror counts as promoted, and is an error only with MirrorCopying.
type MirrorChange struct {
	Topics [][16]byte  `json:"topics"`
	State  MirrorState `json:"state"`
}

// Checkpoint is the metadata of a partition's offset in the CheckpointGroup.
type Checkpoint struct {
	// Time is in Unix milliseconds, or 0 before the first checkpoint. The mirror has every record that
	// the source had acknowledged with acks=all and committed by then.
	Time int64 `json:"time"`
	// Fault says why Time does not advance.
	Fault string `json:"fault,omitempty"`
	// Waiting means that Fault is only a backlog or an open transaction, which end by themselves.
	Waiting bool `json:"waiting,omitempty"`
	// Warning says what the mirror may lack although it is being copied.
	Warning string `json:"warning,omitempty"`
	// Diverged, unless 0, is an offset below which a copier has found that the source differs. The
	// finding holds until the source has the mirror's last record below that offset.
	Diverged int64 `json:"diverged,omitempty"`
}

// Encode returns the metadata of a committed offset.
func (c Checkpoint) Encode() string {
	encoded, _ := json.Marshal(c) // numbers and strings cannot fail
	return string(encoded)
}

// ParseCheckpoint decodes the result of Checkpoint.Encode.
func ParseCheckpoint(metadata string) (c Checkpoint, err error) {
	if err := json.Unmarshal([]byte(metadata), &c); err != nil {
		return c, fmt.Errorf("invalid checkpoint of a mirror: %w", err)
	}
	return c, nil
}
