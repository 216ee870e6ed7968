package broker_test

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A node that waits for its admission closes the connections of clients, and serves them once it is
// admitted.
func TestWaitingNodeTurnsClientsAway(t *testing.T) {
	withPipeCluster(t, func(*broker.Config) {}, func(c *pipeCluster) {
		t := c.t
		c.Stop(2)
		c.Stop(3)
		c.Config(3).FS = memfs.New()
		admitted := make(chan struct{})
		go func() {
			defer close(admitted)
			c.Restart(3)
		}()
		pass(time.Second)
		for range 3 {
			closed := make(chan error, 1)
			go func() {
				conn, err := c.dial(t.Context(), c.Addr(3))
				if err == nil {
					defer conn.Close()
					_, err = conn.Read(make([]byte, 1))
				}
				closed <- err
			}()
			select {
			case err := <-closed:
				if !errors.Is(err, io.EOF) {
					t.Errorf("read from the waiting node: %v, want EOF", err)
				}
			case <-time.After(6 * time.Second):
				t.Error("the waiting node keeps a client waiting")
			}
		}
		c.Restart(2)
		<-admitted
		if brokers := c.ask(c.Addr(3), kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse).Brokers; len(brokers) == 0 {
			t.Error("the admitted node names no broker")
		}
	})
}
