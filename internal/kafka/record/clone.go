package record

import "bytes"

// Clone returns a copy of a record from All that shares no memory with its batch.
func (r Record) Clone() Record {
	r.Encoded = bytes.Clone(r.Encoded)
	r.parseFields(r.Encoded)
	return r
}
