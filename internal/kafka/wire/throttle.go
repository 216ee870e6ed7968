package wire

import "encoding/binary"

// Peek inspects the first bytes after the prefix of a request that is not read yet. It returns as
// much of the client ID as start holds. awaited is false if the client may expect no response: for
// a Produce request with acks=0, or whose acks lie beyond start.
func (p Prefix) Peek(start []byte) (clientID []byte, awaited bool) {
	if len(start) >= 2 {
		clientID = start[2:min(2+max(int(int16(binary.BigEndian.Uint16(start))), 0), len(start))]
	}
	if p.Key != KeyProduce {
		return clientID, true
	}
	r, flexible := reader{src: start}, p.Key.Flexible(p.Version)
	r.nullableString(false)
	r.skipTags(flexible)
	if p.Version >= 3 {
		r.nullableString(flexible) // transactional ID
	}
	return clientID, !r.bad && len(r.src) >= 2 && binary.BigEndian.Uint16(r.src) != 0
}

// SetThrottleTime sets throttle_time_ms in a response frame of Fetch, CreateTopics, DeleteTopics or
// CreatePartitions, whose bodies start with it. It leaves other responses, and versions without the
// field, as they are.
func (p Prefix) SetThrottleTime(frame []byte, millis int32) {
	switch k := p.Key; {
	case k == KeyFetch && p.Version >= 1, k == KeyCreateTopics && p.Version >= 2,
		k == KeyDeleteTopics && p.Version >= 1, k == KeyCreatePartitions:
		var header [16]byte
		binary.BigEndian.PutUint32(frame[len(p.BeginResponse(header[:0])):], uint32(millis))
	}
}

// FrameSize returns the size of a complete frame by its length field, which counts spliced records
// too.
func FrameSize(frame []byte) int { return LengthSize + int(binary.BigEndian.Uint32(frame)) }
