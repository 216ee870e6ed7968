package cleaner

import "github.com/oncemq/oncemq/internal/storage/prefix"

const defaultStepBytes = 128 << 10

// pacer holds the work since the last call of Options.Pace.
type pacer struct {
	read, written int
	step          int // 0 before the first call
}

// pace counts I/O, and calls Options.Pace after each step of work. Decompression counts as work, so
// that small batches with large contents do not delay a cancellation.
func (p *pass) pace(read, written int) error {
	p.stats.ReadBytes += int64(read)
	p.stats.WrittenBytes += int64(written)
	c := &p.pacer
	c.read, c.written = c.read+read, c.written+written
	if max(int64(c.read+c.written), p.filter.Parsed) < int64(c.step) {
		return nil
	}
	return p.flushPace()
}

// flushPace reports all counted I/O, in steps. Writes come first, since Pace may reject them.
func (p *pass) flushPace() error {
	c := &p.pacer
	p.filter.Parsed = 0
	for more := true; more; more = c.read+c.written > 0 {
		if p.changes.Superseded() {
			return prefix.ErrSuperseded
		}
		c.step = defaultStepBytes
		if p.StepBytes != nil {
			c.step = max(p.StepBytes(), 1)
		}
		written := min(c.written, c.step)
		read := min(c.read, c.step-written)
		c.read, c.written = c.read-read, c.written-written
		if p.Pace != nil {
			if err := p.Pace(read, written); err != nil {
				return err
			}
		}
	}
	return nil
}
