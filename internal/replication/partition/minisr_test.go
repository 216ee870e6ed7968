package partition

import (
	"errors"
	"testing"
	"time"
)

func TestMinISRAboveReplicaCountRequiresAllReplicas(t *testing.T) {
	c := newCluster(t, 131, func(c *cluster) { c.minInSync = 5 })
	l := c.leader()
	c.until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(0))
	_, dead := c.others(l)
	dead.kill(true)
	c.advance(5 * time.Second)
	p := l.submit(sequence(1), -1)
	c.run()
	if !p.ended() || !errors.Is(p.ack.Err, ErrNotEnoughReplicas) {
		t.Errorf("with two of three replicas: ack = %+v, want ErrNotEnoughReplicas", p.ack)
	}
}
