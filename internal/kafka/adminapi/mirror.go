package adminapi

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
	// CreateTopics.
	CreateMirror Operation[NewMirror, struct{}] = "create_mirror"
	// DescribeMirrors returns the mirrors that the client may describe, ordered by name. It reflects
	// every change that was committed before the call.
	DescribeMirrors Operation[DescribeMirrorsArguments, []Mirror] = "describe_mirrors"
	// SetMirrorState returns once no node accepts a write that the new state forbids. It needs Alter on
	// the cluster, and can be repeated. After an error, some of the topics may have changed.
	SetMirrorState Operation[MirrorChange, struct{}] = "set_mirror_state"
	// OverrideMirrorSettings adds names to Mirror.Overridden of a mirror that is not sealed. It needs
	// Alter on the cluster, and can be repeated.
	OverrideMirrorSettings Operation[MirrorOverride, struct{}] = "override_mirror_settings"
)

// OwnerConfig returns the name of the hidden group config that holds the owner of a dead-letter
// setting. DescribeConfigs returns it only if the request names it and the setting has an owner. Only
// the copier may set or delete it, together with the setting.
func OwnerConfig(setting string) string { return "owner:" + setting }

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
}

// MirrorOverride is the argument of OverrideMirrorSettings.
type MirrorOverride struct {
	Topic [16]byte `json:"topic"`
	Names []string `json:"names"`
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
	// Promotion, if not nil, is what the topics remember of a change to MirrorPromoted.
	Promotion *MirrorPromotion `json:"promotion,omitempty"`
}

// MirrorPromotion says how mirrors are promoted.
type MirrorPromotion struct {
	// Forced means that the mirrors were not compared with their source.
	Forced bool `json:"forced"`
	// Checkpoints has a time for each of MirrorChange.Topics: that of its oldest checkpoint in Unix
	// milliseconds, or 0 if a partition has none.
	Checkpoints []int64 `json:"checkpoints"`
	// KeysComplete is empty, or says for each of MirrorChange.Topics whether it has the idempotency keys
	// of its records. An element is nil if that is unknown.
	KeysComplete []*bool `json:"keys_complete,omitempty"`
}
