package producer

import (
	"math/bits"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// A payload has at least payloadBytesMin, and is reused if it has at most payloadBytesMax.
	payloadBytesMin, payloadBytesMax = 32, 1 << 20
	// Each doubling of the size has 1<<payloadClassBits classes, so less than a fifth is unused.
	payloadClassBits = 2
)

// payloads holds the free payloads by their class. Without them, every byte that is sent would be
// garbage.
var payloads [20 << payloadClassBits]sync.Pool

// payload is the memory for the key, the value and the header values of one record.
type payload struct {
	bytes []byte
	pool  *sync.Pool // nil if it is not reused
}

// newPayload returns a payload with room for size bytes.
func newPayload(size int) *payload {
	if size > payloadBytesMax {
		return &payload{bytes: make([]byte, 0, size)}
	}

	last := max(size, payloadBytesMin) - 1
	shift := bits.Len(uint(last)) - 1 - payloadClassBits
	pool := &payloads[shift<<payloadClassBits+last>>shift]
	if free, ok := pool.Get().(*payload); ok {
		return free
	}
	return &payload{bytes: make([]byte, 0, (last>>shift+1)<<shift), pool: pool}
}

// take moves the slices of r into p. It keeps nil and empty slices apart.
func (p *payload) take(r *kgo.Record) {
	all := p.bytes
	move := func(b *[]byte) {
		if *b != nil {
			all = append(all, *b...)
			*b = all[len(all)-len(*b):]
		}
	}
	move(&r.Key)
	move(&r.Value)
	for i := range r.Headers {
		move(&r.Headers[i].Value)
	}
}

// free lets another record use p. Nothing may refer to its bytes anymore.
func (p *payload) free() {
	if p.pool != nil {
		p.pool.Put(p)
	}
}
