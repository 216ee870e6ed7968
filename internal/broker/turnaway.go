package broker

import (
	"sync"
	"time"
)

const (
	// clientPatience is how long after the start connections still queue for a node that waits. It
	// covers the first start of a cluster.
	clientPatience = 5 * time.Second
	// turnAwayInterval is how often a starting broker checks whether its node waits.
	turnAwayInterval = 100 * time.Millisecond
)

// turnAwayWhileWaiting closes the connections of clients while the node waits for something that may
// never come, such as its admission. They then try another broker instead of running into their
// timeouts. It does so until stop is called.
func (b *Broker) turnAwayWhileWaiting() (stop func()) {
	done := make(chan struct{})
	var all sync.WaitGroup
	for _, l := range b.kafka {
		all.Go(func() {
			var incoming <-chan acceptResult // nil while connections queue
			for check := time.After(clientPatience); ; {
				select {
				case <-done:
					return
				case <-check:
					if check, incoming = time.After(turnAwayInterval), nil; *b.waiting.Load() != "" {
						incoming = l.sockets.incoming()
					}
				case result := <-incoming:
					if result.err != nil { // most likely out of file descriptors
						incoming = nil
					} else {
						_ = result.conn.Close()
					}
				}
			}
		})
	}
	return func() {
		close(done)
		all.Wait()
	}
}
