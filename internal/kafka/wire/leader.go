package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kbin"
)

// CurrentLeader is a partition's leader and leader epoch. The zero value is omitted from responses.
type CurrentLeader struct {
	ID, Epoch int32
}

// Endpoint is a broker's advertised address.
type Endpoint struct {
	ID   int32
	Host string
	Port int32
	Rack string // empty is encoded as null
}

// The first Produce and Fetch versions whose responses carry the current leader (KIP-951), and the
// tags of those fields.
const (
	produceLeaderVersionMin, fetchLeaderVersionMin = 10, 16
	produceLeaderTag, fetchLeaderTag               = 0, 1
	endpointsTag                                   = 0
)

// HasLeader reports whether responses of this version can carry a CurrentLeader.
func (k Key) HasLeader(version int16) bool {
	switch k {
	case KeyProduce:
		return version >= produceLeaderVersionMin
	case KeyFetch:
		return version >= fetchLeaderVersionMin
	}
	return false
}

// EndpointBytes is the maximum encoded size of an endpoint, excluding its strings. EndpointsBytes
// is the maximum overhead of the list.
const (
	EndpointBytes  = 4 + 4 + 1 + 2*5
	EndpointsBytes = 1 + 1 + 5 + 5
)

// appendLeaderTag appends a partition's tagged fields, with the leader as the only one.
func appendLeaderTag(dst []byte, tag byte, l CurrentLeader) []byte {
	const size = 4 + 4 + 1
	dst = append(dst, 1, tag, size)
	dst = binary.BigEndian.AppendUint32(dst, uint32(l.ID))
	dst = binary.BigEndian.AppendUint32(dst, uint32(l.Epoch))
	return append(dst, 0)
}

// appendEndpointsTag appends a response's tagged fields, with the endpoints as the only one.
func appendEndpointsTag(dst []byte, endpoints []Endpoint) []byte {
	size := kbin.UvarintLen(uint32(len(endpoints)) + 1)
	for i := range endpoints {
		size += endpoints[i].size()
	}
	dst = kbin.AppendUvarint(append(dst, 1, endpointsTag), uint32(size))
	dst = appendArrayLength(dst, len(endpoints), true)
	for i := range endpoints {
		e := &endpoints[i]
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.ID))
		dst = appendString(dst, e.Host, true)
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.Port))
		if e.Rack == "" {
			dst = append(dst, 0)
		} else {
			dst = appendString(dst, e.Rack, true)
		}
		dst = append(dst, 0)
	}
	return dst
}

// size returns the endpoint's encoded size.
func (e *Endpoint) size() int {
	size := 4 + kbin.UvarintLen(uint32(len(e.Host))+1) + len(e.Host) + 4 + 1 + 1
	if e.Rack != "" {
		size += kbin.UvarintLen(uint32(len(e.Rack))+1) + len(e.Rack) - 1
	}
	return size
}
