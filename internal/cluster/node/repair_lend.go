package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// lendRequestBytes is the size of a request of peercall.LendEntries or peercall.LendSnapshot.
const lendRequestBytes = 20

// serveLend serves peercall.LendEntries and peercall.LendSnapshot. It needs no metadata, since that
// may be what is corrupt.
func (r *repairer) serveLend(method uint8, body []byte) ([]byte, error) {
	if len(body) != lendRequestBytes {
		return nil, peercall.ErrMalformed
	}
	group, index := seglog.GroupID(binary.BigEndian.Uint64(body)), seglog.Index(binary.BigEndian.Uint64(body[8:]))
	skip := int(binary.BigEndian.Uint32(body[16:]))
	s := r.logs.get(group)
	if s == nil {
		return nil, fmt.Errorf("no replica of Raft group %d", group)
	}
	if method == peercall.LendSnapshot {
		return raftlog.LendSnapshot(s.cfg, index, skip)
	}
	if s.log == nil {
		return s.salvage.Load().Lend(index, skip)
	}
	loan, err := s.log.Segments().Lend(index, skip)
	if err != nil {
		if aside := r.salvageAside(s); aside != nil {
			return aside.Lend(index, skip)
		}
	}
	return loan, err
}

// salvageAside returns the reader of the replica that s is being rebuilt to replace, or nil. The
// leader may lack entries that only those files have, and could then never complete the rebuild.
func (r *repairer) salvageAside(s *storedLog) *seglog.Salvage {
	n := r.node
	if !n.moves.hasAside.Load() {
		return nil
	}
	names, _ := n.env.FS.List(n.dir.GroupsDir())
	for _, name := range names {
		if group, incarnation, ok := parseAside(name); ok && group == s.cfg.Identity.Group {
			cfg := s.cfg
			cfg.Dir, cfg.Identity.Replica = filepath.Join(n.dir.GroupsDir(), name), metadata.ReplicaID(n.NodeID(), incarnation)
			s.salvage.CompareAndSwap(nil, raftlog.NewSalvage(cfg))
			return s.salvage.Load()
		}
	}
	return nil
}

// borrowing is the other replicas of a Raft group during one attempt to patch it.
type borrowing struct {
	lenders []raftlog.Lender
	// silent are the nodes that were down or did not respond. They are not asked again.
	silent map[int32]bool
}

var errLenderSilent = errors.New("node does not respond")

// slowLoan is the response time from which a lender is asked only after the others.
const slowLoan = peercall.Timeout / 3

// borrowFrom returns lenders of a Raft group on the given nodes, other than this one.
func (r *repairer) borrowFrom(ctx context.Context, group seglog.GroupID, nodes []int32) borrowing {
	b := borrowing{silent: map[int32]bool{}}
	var fast, slow []int32
	for _, node := range nodes {
		if was, _ := r.slowLenders.Load(node); was == true {
			slow = append(slow, node)
		} else {
			fast = append(fast, node)
		}
	}
	for _, node := range slices.Concat(fast, slow) {
		if node == r.node.NodeID() {
			continue
		}
		b.silent[node] = !r.node.Up(node)
		lend := func(method uint8) func(seglog.Index, int) ([]byte, error) {
			return func(index seglog.Index, skip int) (reply []byte, err error) {
				if err = errLenderSilent; !b.silent[node] {
					request := binary.BigEndian.AppendUint64(nil, uint64(group))
					request = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(request, uint64(index)), uint32(skip))
					asked := monotonic.Now()
					reply, err = r.node.Call(ctx, node, method, request)
					r.slowLenders.Store(node, monotonic.Since(asked) >= slowLoan)
				}
				if err != nil {
					_, responded := errors.AsType[*transport.RemoteError](err)
					b.silent[node] = !responded
					return nil, fmt.Errorf("node %d: %w", node, err)
				}
				return reply, nil
			}
		}
		b.lenders = append(b.lenders, raftlog.Lender{Entries: lend(peercall.LendEntries), Snapshot: lend(peercall.LendSnapshot)})
	}
	return b
}
