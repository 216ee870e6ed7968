package raftgroup

import "time"

// currentLagMax is the lag up to which a follower is current. The ISR allows far more, so that a
// brief stall does not reject writes.
const currentLagMax = time.Second

// CurrentISR returns a set in which bit i is 1 if ISR()[i] is current: its process runs, and at the
// leader's last check it had caught up within a second. A consumer that is sent there will not wait.
func (c *Core) CurrentISR() (set uint64) {
	own := c.followers.peer(uint64(c.id))
	for i, id := range c.followers.isr {
		if v := c.followers.peer(uint64(id)); own != nil && v != nil && !v.down && own.caughtUpAt.Sub(v.caughtUpAt) <= currentLagMax {
			set |= 1 << i
		}
	}
	return set
}
