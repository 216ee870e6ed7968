package adminapi

// DescribePromotions returns the promoted topics that the client may describe, ordered by name. It
// reflects every change that was committed before the call. A topic that does not remember its
// promotion is not listed.
const DescribePromotions Operation[DescribeMirrorsArguments, []Promotion] = "describe_promotions"

// Promotion is what a topic remembers of the mirror that it was. Its times are in Unix milliseconds.
type Promotion struct {
	Topic  string       `json:"topic"`
	ID     [16]byte     `json:"id"`
	Source MirrorSource `json:"source"`
	// Time is when the topic was promoted, by the clocks of its cluster.
	Time int64 `json:"time"`
	// Checkpoint is the Checkpoint.Time of its oldest partition, or 0 if that is unknown or a
	// partition had none.
	Checkpoint int64 `json:"checkpoint,omitempty"`
	// Forced is nil if the topic does not remember it.
	Forced *bool `json:"forced,omitempty"`
	// KeysComplete is as in MirrorPromotion, and nil if the topic does not remember it.
	KeysComplete *bool `json:"keys_complete,omitempty"`
}

// Planned reports whether the topic is known to have had all records of its source.
func (p Promotion) Planned() bool { return p.Forced != nil && !*p.Forced }
