package groups_test

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// neighbors makes clients whose groups all have the same coordinator.
type neighbors struct {
	t     *testing.T
	h     *servertest.Harness
	tried int
}

// next returns a client of a principal, and the name of a new group.
func (n *neighbors) next(principal security.Principal) (*kafkatest.Client, string) {
	near, far := net.Pipe()
	if err := n.h.Server.ServeConn(n.t.Context(), far, request.NewHTTPSession(principal, netip.Addr{})); err != nil {
		n.t.Fatal(err)
	}
	c := kafkatest.NewClient(n.t, near)
	n.t.Cleanup(c.Close)

	offsets, _ := n.h.Node.Topics().ByName(metadata.OffsetsTopic)
	for {
		n.tried++
		if name := fmt.Sprint("g", n.tried); coordination.PartitionOf(name, len(offsets.Partitions)) == 0 {
			return c, name
		}
	}
}

// join starts to join a new group with protocols of the given sizes.
func (n *neighbors) join(principal security.Principal, sizes ...int) *kafkatest.Client {
	c, group := n.next(principal)
	req := &kmsg.JoinGroupRequest{
		Version: 3, Group: group, ProtocolType: "test", SessionTimeoutMillis: 60_000, RebalanceTimeoutMillis: 60_000,
	}
	for i, size := range sizes {
		req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: fmt.Sprint(i), Metadata: make([]byte, size)})
	}
	c.Send(req)
	synctest.Wait()
	return c
}

func (n *neighbors) wantJoin(principal security.Principal, want errcode.Code) {
	n.t.Helper()
	if got := errcode.Code(n.join(principal, 100, 100).Receive().(*kmsg.JoinGroupResponse).ErrorCode); got != want {
		n.t.Errorf("JoinGroup of %s = %s, want %s", principal, got.Name(), want.Name())
	}
}

func (n *neighbors) wantCommit(principal security.Principal, want errcode.Code) {
	n.t.Helper()
	c, group := n.next(principal)
	if got := errcode.Code(kafkatest.Commit(c, 8, group, 1, 0)[0]); got != want {
		n.t.Errorf("OffsetCommit of %s = %s, want %s", principal, got.Name(), want.Name())
	}
}

func TestFullCoordinatorStopsOnlyItsLargestHolder(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		n := &neighbors{t: t, h: h}
		for range 3 {
			n.join("User:greedy", 22<<20)
		}

		n.wantCommit("User:payments", errcode.None)
		n.wantJoin("User:payments", errcode.None)

		n.wantJoin("User:greedy", errcode.CoordinatorNotAvailable)
		n.wantCommit("User:greedy", errcode.CoordinatorNotAvailable)
		synctest.Wait()
		h.WantLog("state of a group coordinator", "largest_holder=User:greedy", "oncemq group delete", "largest_group=g")
	})
}

// Java's consumer has two protocols by default, so every one of its joins needs some of this memory.
func TestAlternativeProtocolsStopOnlyTheirLargestHolder(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		n := &neighbors{t: t, h: h}
		for range 4 {
			n.join("User:greedy", 4<<20, 4<<20, 4<<20, 4<<20, 4<<20)
		}

		n.wantJoin("User:payments", errcode.None)
		n.wantJoin("User:greedy", errcode.CoordinatorNotAvailable)
		synctest.Wait()
		h.WantLog("alternative protocols", "largest_holder=User:greedy", "fewer assignors")
	})
}
