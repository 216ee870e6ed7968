package wire

import "github.com/twmb/franz-go/pkg/kbin"

// FirstString returns the string with which a request body starts, read as kmsg reads it.
func (p Prefix) FirstString(body []byte) string {
	r := kbin.Reader{Src: body}
	if p.Key.Flexible(p.Version) {
		return r.CompactString()
	}
	return r.String()
}
