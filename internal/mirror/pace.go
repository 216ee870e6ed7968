package mirror

import (
	"sync/atomic"
	"time"
)

// pace keeps the batches of a request few enough to be transferred within its timeout. Otherwise a
// link that is only slow would never complete one. It is safe for concurrent use.
type pace struct{ halvings atomic.Int32 }

// limit returns the size for the next request, which is at most bytesMax.
func (p *pace) limit(bytesMax int) int { return bytesMax >> p.halvings.Load() }

// observe takes the duration and the outcome of a request.
func (p *pace) observe(took, timeout time.Duration, err error) {
	const halvingsMax = 8

	switch halvings := p.halvings.Load(); {
	case took > timeout/2:
		p.halvings.Store(min(halvings+2, halvingsMax))
	case err == nil && took < timeout/8 && halvings > 0:
		p.halvings.Store(halvings - 1)
	}
}
