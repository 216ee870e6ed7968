package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// LengthSize is the size of a frame's length field, which does not count itself.
	LengthSize = 4
	// PrefixSize is the size of the API key, version and correlation ID that follow the length in
	// every request.
	PrefixSize = 8
	// frameBytesMin is the smallest valid frame length: the prefix and a null client ID. (Only
	// ControlledShutdown v0, which no client sends, lacks the client ID.)
	frameBytesMin = PrefixSize + 2
)

// Prefix is the part of a request header that all APIs share.
type Prefix struct {
	Key           Key
	Version       int16
	CorrelationID int32
}

// ParseLength returns the number of bytes after a frame's length field, including the prefix. It
// rejects lengths below the smallest request or above bytesMax.
func ParseLength(b [LengthSize]byte, bytesMax int) (int, error) {
	n := int32(binary.BigEndian.Uint32(b[:]))
	if n < frameBytesMin {
		return 0, fmt.Errorf("frame length %d is below the %d bytes of the smallest request", n, frameBytesMin)
	}
	if int(n) > bytesMax {
		return 0, fmt.Errorf("frame length %d is above the limit of %d bytes", n, bytesMax)
	}
	return int(n), nil
}

// ParsePrefix decodes the bytes that follow the length field.
func ParsePrefix(b [PrefixSize]byte) Prefix {
	return Prefix{
		Key:           Key(binary.BigEndian.Uint16(b[0:])),
		Version:       int16(binary.BigEndian.Uint16(b[2:])),
		CorrelationID: int32(binary.BigEndian.Uint32(b[4:])),
	}
}

// CheckFrame rejects an unknown API key, or with ErrTooLarge a frame above its API's size limit,
// before memory is allocated for it. Produce is limited only by ParseLength's bytesMax.
func (p Prefix) CheckFrame(length int) error {
	a := p.Key.api()
	if a == nil {
		return fmt.Errorf("request with unknown %s", p.Key)
	}
	if a.bytesMax > 0 && length > a.bytesMax {
		return p.tooLarge(int64(length), "bytes", a.bytesMax)
	}
	return nil
}

// ParseHeader decodes the request header after the prefix. It returns the client ID (nil if null)
// and the body, which both alias rest.
func (p Prefix) ParseHeader(rest []byte) (clientID, body []byte, err error) {
	r := reader{src: rest}
	// The client ID is never compact, so that old brokers can read an ApiVersions header (KIP-511).
	clientID = r.nullableString(false)
	r.skipTags(p.Key.Flexible(p.Version))
	if r.bad {
		return nil, nil, fmt.Errorf("parse %s v%d header: truncated or invalid length", p.Key, p.Version)
	}
	return clientID, r.src, nil
}

// Decode decodes body into req at the prefix's version. Only byte fields and tagged fields of req
// alias body. Call Measure first: a body can decode to a hundred times its size.
func (p Prefix) Decode(req kmsg.Request, body []byte) error {
	req.SetVersion(p.Version)
	if err := req.ReadFrom(body); err != nil {
		return fmt.Errorf("decode %s v%d request of %d bytes: %w", p.Key, p.Version, len(body), err)
	}
	return nil
}

// BeginResponse appends a length placeholder and the response header. Finish the frame by calling
// EndResponse with the previous len(dst).
func (p Prefix) BeginResponse(dst []byte) []byte {
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.BigEndian.AppendUint32(dst, uint32(p.CorrelationID))
	// The ApiVersions response header has no tags, because the client does not know the broker's
	// versions yet (KIP-511).
	if p.Key != KeyApiVersions && p.Key.Flexible(p.Version) {
		dst = append(dst, 0)
	}
	return dst
}

// EndResponse writes the length of the frame at dst[start:].
func EndResponse(dst []byte, start int) {
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-LengthSize))
}

// FirstString returns the string with which a request body starts, read as kmsg reads it.
func (p Prefix) FirstString(body []byte) string {
	r := kbin.Reader{Src: body}
	if p.Key.Flexible(p.Version) {
		return r.CompactString()
	}
	return r.String()
}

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

// SetThrottleTime sets throttle_time_ms in a response frame whose body starts with that field, as
// most do. It leaves other responses as they are.
func (p Prefix) SetThrottleTime(frame []byte, millis int32) {
	if millis > 0 && p.startsWithThrottleTime() {
		var header [16]byte
		binary.BigEndian.PutUint32(frame[len(p.BeginResponse(header[:0])):], uint32(millis))
	}
}

// startsWithThrottleTime encodes an empty response to find out whether its first field is
// throttle_time_ms.
func (p Prefix) startsWithThrottleTime() bool {
	const marker = 0x12345678
	resp := kmsg.ResponseForKey(int16(p.Key))
	throttled, ok := resp.(kmsg.SetThrottleResponse)
	if !ok {
		return false
	}
	resp.SetVersion(p.Version)
	throttled.SetThrottle(marker)
	body := kbin.Reader{Src: resp.AppendTo(nil)}
	return body.Int32() == marker
}

// FrameSize returns the size of a complete frame by its length field, which counts spliced records
// too.
func FrameSize(frame []byte) int { return LengthSize + int(binary.BigEndian.Uint32(frame)) }
