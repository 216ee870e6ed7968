package transport

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// magic precedes the first frame of every peer connection.
const magic = "OnceMQ\x00P"

// prefixBytes is the size of the prefix of each frame:
//
//	head length u32, payload length u32, kind u8, 3 zero bytes,
//	CRC-32C u32 of the payload, CRC-32C u32 of the preceding 16 bytes and the head
const (
	prefixBytes = 20
	sealedBytes = prefixBytes - 4 // the part of the prefix that the second CRC covers
)

// kind is a frame type.
type kind uint8

const (
	kindHello  kind = 1 + iota // identifies the dialer and the node it wants
	kindAccept                 // identifies the acceptor, which admits the dialer
	kindReject                 // either side rejects the other, with a reason
	kindBegin                  // completes the handshake
	kindQuery                  // cluster bootstrap query, instead of a hello
	kindQueryResponse
	kindPing       // control, dialer to acceptor
	kindPong       // control, acceptor to dialer
	kindHeartbeats // control: heartbeats and their responses for many Raft groups
	kindMessage    // one Raft message
	kindSnapshot   // data: a MsgSnap without its data
	kindChunk      // data: part of a snapshot's data
	kindNotify     // control
	kindCall       // control, dialer to acceptor
	kindCancel     // control, dialer to acceptor: the caller stopped waiting
	kindReply      // control, acceptor to dialer
	kindStream     // the head of a stream, instead of the dialer's begin
	kindEnd
)

const (
	kib = 1 << 10
	mib = 1 << 20

	messageHeadMax    = 8 * mib
	messagePayloadMax = 80 * mib // the largest batch plus Raft's overhead
	snapshotMax       = 512 * mib
	chunkBytes        = 256 * kib
	notifyMax         = mib
	callMax           = 4 * mib
	queryMax          = 64 * kib
	echoBytes         = 16 // head of a ping or pong
)

// BulkBytesMax limits the body of NotifyBulk. A node below cluster version 6 closes the connection
// after more than 1 MiB.
const BulkBytesMax = 5 * mib

// frameLimits holds the maximum head and payload size of each kind.
var frameLimits = [kindEnd]struct{ head, payload int }{
	kindHello:         {kib, 0},
	kindAccept:        {kib, 0},
	kindReject:        {2 * kib, 0},
	kindBegin:         {0, 0},
	kindQuery:         {0, queryMax},
	kindQueryResponse: {0, queryMax},
	kindPing:          {echoBytes, 0},
	kindPong:          {echoBytes, 0},
	kindHeartbeats:    {2 * mib, 0},
	kindMessage:       {messageHeadMax, messagePayloadMax},
	kindSnapshot:      {messageHeadMax, 0},
	kindChunk:         {16, chunkBytes},
	kindNotify:        {1, BulkBytesMax},
	kindCall:          {9, callMax},
	kindCancel:        {8, 0},
	kindReply:         {9, callMax},
	kindStream:        {streamHeadMax, 0},
}

// kinds is a set of kinds.
type kinds uint32

func kindSet(list ...kind) (s kinds) {
	for _, k := range list {
		s |= 1 << k
	}
	return s
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// seal fills in the prefix of frame, which holds the prefix and head, given the payload's size and
// CRC.
func seal(frame []byte, k kind, payload int, sum uint32) {
	order := binary.BigEndian
	order.PutUint32(frame, uint32(len(frame)-prefixBytes))
	order.PutUint32(frame[4:], uint32(payload))
	order.PutUint32(frame[8:], uint32(k)<<24)
	order.PutUint32(frame[12:], sum)
	order.PutUint32(frame[sealedBytes:], checksum(checksum(0, frame[:sealedBytes]), frame[prefixBytes:]))
}

// checksum updates a CRC-32C, starting from 0.
func checksum(sum uint32, b []byte) uint32 { return crc32.Update(sum, castagnoli, b) }

// appendFrame appends a whole frame.
func appendFrame(dst []byte, k kind, head, payload []byte) []byte {
	start := len(dst)
	dst = append(dst, make([]byte, prefixBytes)...)
	dst = append(dst, head...)
	seal(dst[start:], k, len(payload), checksum(0, payload))
	return append(dst, payload...)
}

// frame is a received frame. The head is valid until the next read; the caller owns the payload.
type frame struct {
	kind    kind
	head    []byte
	payload []byte
}

const (
	readAhead = 64 * kib
	// initialAlloc limits the memory allocated for a payload before that much of it has arrived. A
	// full Raft message (just over 1 MiB) fits without growing.
	initialAlloc = mib + 64*kib
	// maxRetainedHead is the largest head buffer that a connection keeps for reuse.
	maxRetainedHead = 64 * kib
)

var errNotPeer = errors.New("not a OnceMQ peer connection: bad magic")

// frameReader reads frames of the expected kinds.
type frameReader struct {
	in     *bufio.Reader
	meter  meteredReader // below in
	expect kinds
	prefix [prefixBytes]byte
	head   []byte
}

func newFrameReader(r io.Reader, size int) *frameReader {
	f := &frameReader{meter: meteredReader{Reader: r}}
	f.in = bufio.NewReaderSize(&f.meter, size)
	return f
}

// magic reads and checks the magic. It returns io.EOF if the connection closes before any byte.
func (r *frameReader) magic() error {
	var got [len(magic)]byte
	n, err := io.ReadFull(r.in, got[:])
	if string(got[:n]) != magic[:n] {
		return errNotPeer
	}
	return err
}

// next reads one frame. It returns io.EOF if the connection closes between frames. It allocates as
// bytes arrive, so a false length costs at most initialAlloc.
func (r *frameReader) next() (frame, error) {
	if _, err := io.ReadFull(r.in, r.prefix[:]); err != nil {
		return frame{}, err
	}

	order := binary.BigEndian
	head := order.Uint32(r.prefix[:])
	payload := order.Uint32(r.prefix[4:])
	k := kind(r.prefix[8])
	switch {
	case k >= kindEnd || r.expect&(1<<k) == 0:
		return frame{}, fmt.Errorf("unexpected frame kind %d", k)
	case head > uint32(frameLimits[k].head) || payload > uint32(frameLimits[k].payload):
		return frame{}, fmt.Errorf("frame of kind %d too large: head %d and payload %d bytes, limits are %d and %d",
			k, head, payload, frameLimits[k].head, frameLimits[k].payload)
	}

	if cap(r.head) > maxRetainedHead {
		r.head = nil
	}
	var err error
	r.head, err = readSteps(r.in, r.head[:0], int(head))
	if err != nil {
		return frame{}, err
	}

	// This checksum covers the payload's length, so it is checked before the payload is allocated.
	if checksum(checksum(0, r.prefix[:sealedBytes]), r.head) != order.Uint32(r.prefix[sealedBytes:]) {
		return frame{}, fmt.Errorf("checksum mismatch in frame of kind %d", k)
	}

	body, err := readSteps(r.in, nil, int(payload))
	if err == nil && checksum(0, body) != order.Uint32(r.prefix[12:]) {
		err = fmt.Errorf("payload checksum mismatch in frame of kind %d", k)
	}
	return frame{kind: k, head: r.head, payload: body}, err
}

// readSteps reads into b until it has n bytes. It grows b as data arrives, allocating ahead by at
// most initialAlloc or the size received so far.
func readSteps(r io.Reader, b []byte, n int) ([]byte, error) {
	for len(b) < n {
		if len(b) == cap(b) {
			b = grown(b, n)
		}

		at := len(b)
		b = b[:min(n, cap(b))]
		if _, err := io.ReadFull(r, b[at:]); err != nil {
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
	}
	return b, nil
}

// grown returns a copy of b with more capacity, up to n.
func grown(b []byte, n int) []byte {
	larger := make([]byte, len(b), min(n, max(2*len(b), initialAlloc)))
	copy(larger, b)
	return larger
}
