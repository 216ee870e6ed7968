package leadercall

import (
	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// AppendPartition appends a topic ID and a partition's index.
func AppendPartition(b []byte, p metadata.PartitionID) []byte {
	b = kbin.AppendUuid(b, p.Topic)
	return kbin.AppendInt32(b, p.Partition)
}

// Decoder reads the fields of a message. It remembers a missing or invalid field, for which
// Protocol.Decode rejects the message, so its callers check nothing.
type Decoder struct {
	kbin.Reader
	invalid bool
}

// complete reports whether the message was valid and has been read to its end.
func (d *Decoder) complete() bool { return !d.invalid && d.Ok() && len(d.Src) == 0 }

// within returns n, or low if n makes the message invalid.
func (d *Decoder) within(n, low, high int) int {
	if n < low || n > high {
		d.invalid = true
		return low
	}
	return n
}

// Require makes the message invalid unless a condition holds.
func (d *Decoder) Require(holds bool) { d.invalid = d.invalid || !holds }

// Enum reads a byte that must be from low to high.
func (d *Decoder) Enum(low, high int) int { return d.within(int(d.Int8()), low, high) }

// Flag reads a byte that must be 0 or 1.
func (d *Decoder) Flag() bool { return d.Enum(0, 1) == 1 }

// Natural reads an int64 that must not be negative.
func (d *Decoder) Natural() int64 {
	n := d.Int64()
	d.invalid = d.invalid || n < 0
	return n
}

// Length reads the length of a list of up to limit elements, which have at least one byte each.
func (d *Decoder) Length(limit int) int {
	n := int(d.Int32())
	return d.within(n, 0, min(limit, len(d.Src)))
}

// Text reverses kbin.AppendBytes for up to limit bytes.
func (d *Decoder) Text(limit int) string { return string(d.Span(d.Length(limit))) }

// Partition reverses AppendPartition.
func (d *Decoder) Partition() metadata.PartitionID {
	p := metadata.PartitionID{Topic: d.Uuid(), Partition: d.Int32()}
	if p.Partition < 0 {
		d.invalid = true
	}
	return p
}
