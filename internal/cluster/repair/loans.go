package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// loanRequestBytes is the size of a request of peercall.LendEntries or peercall.LendSnapshot.
	loanRequestBytes = 20
	// SlowLoan is the response time from which a lender is asked only after the others.
	SlowLoan = peercall.Timeout / 3
)

var errLenderSilent = errors.New("node does not respond")

// Lender gives intact entries and snapshots to the peers that patch their replicas. It needs no
// metadata, since that may be what is corrupt.
type Lender struct {
	Logs *Logs
	// FindAside returns a replica of a Raft group whose files were set aside for a rebuild.
	FindAside func(raftid.Group) (dir string, replica raftid.Replica, ok bool)
}

// Serve serves peercall.LendEntries and peercall.LendSnapshot.
func (l Lender) Serve(method uint8, body []byte) ([]byte, error) {
	if len(body) != loanRequestBytes {
		return nil, peercall.ErrMalformed
	}
	group := raftid.Group(binary.BigEndian.Uint64(body))
	index := raftid.Index(binary.BigEndian.Uint64(body[8:]))
	skip := int(binary.BigEndian.Uint32(body[16:]))

	s := l.Logs.get(group)
	switch {
	case s == nil:
		return nil, fmt.Errorf("no replica of Raft group %d", group)
	case method == peercall.LendSnapshot:
		return raftlog.LendSnapshot(s.cfg, index, skip)
	case s.log == nil:
		return s.salvage.Load().Lend(index, skip)
	}

	loan, err := s.log.Segments().Lend(index, skip)
	if err != nil {
		// During a rebuild the leader may lack entries that only the old files have. Without them
		// it could never complete the rebuild.
		if aside := l.salvageAside(s); aside != nil {
			return aside.Lend(index, skip)
		}
	}
	return loan, err
}

// salvageAside returns the reader of the replica that s is being rebuilt to replace, or nil.
func (l Lender) salvageAside(s *storedLog) *seglog.Salvage {
	dir, replica, ok := l.FindAside(s.group())
	if !ok {
		return nil
	}

	cfg := s.cfg
	cfg.Dir = dir
	cfg.Identity.Replica = replica
	s.salvage.CompareAndSwap(nil, raftlog.NewSalvage(cfg))
	return s.salvage.Load()
}

// borrower calls the Lenders of other nodes.
type borrower struct {
	self  int32
	peers Peers
	// slow tells for each node ID whether its latest loan took SlowLoan or longer.
	slow sync.Map
}

// silence tells for each lender of one attempt to patch whether it was down or did not respond.
// Such a lender is not asked again in that attempt.
type silence map[int32]bool

func (s silence) responded(node int32) bool {
	silent, asked := s[node]
	return asked && !silent
}

func (s silence) allResponded() bool { return !slices.Contains(slices.Collect(maps.Values(s)), true) }

// lenders returns the lenders of a Raft group on the given nodes, other than this one. They update
// the returned silence as they are used.
func (b *borrower) lenders(ctx context.Context, group raftid.Group, nodes []int32) ([]raftlog.Lender, silence) {
	silent := silence{}
	loans := func(node int32, method uint8) func(raftid.Index, int) ([]byte, error) {
		return func(index raftid.Index, skip int) ([]byte, error) {
			request := binary.BigEndian.AppendUint64(nil, uint64(group))
			request = binary.BigEndian.AppendUint64(request, uint64(index))
			request = binary.BigEndian.AppendUint32(request, uint32(skip))
			return b.call(ctx, node, method, request, silent)
		}
	}

	var lenders []raftlog.Lender
	for _, node := range b.slowLast(nodes) {
		if node == b.self {
			continue
		}
		silent[node] = !b.peers.Up(node)
		lenders = append(lenders, raftlog.Lender{
			Entries:  loans(node, peercall.LendEntries),
			Snapshot: loans(node, peercall.LendSnapshot),
		})
	}
	return lenders, silent
}

func (b *borrower) slowLast(nodes []int32) []int32 {
	var fast, slow []int32
	for _, node := range nodes {
		if was, _ := b.slow.Load(node); was == true {
			slow = append(slow, node)
		} else {
			fast = append(fast, node)
		}
	}
	return slices.Concat(fast, slow)
}

func (b *borrower) call(ctx context.Context, node int32, method uint8, request []byte, silent silence) ([]byte, error) {
	if silent[node] {
		return nil, fmt.Errorf("node %d: %w", node, errLenderSilent)
	}

	asked := monotonic.Now()
	reply, err := b.peers.Call(ctx, node, method, request)
	b.slow.Store(node, monotonic.Since(asked) >= SlowLoan)
	if err != nil {
		_, responded := errors.AsType[*transport.RemoteError](err)
		silent[node] = !responded
		return nil, fmt.Errorf("node %d: %w", node, err)
	}
	return reply, nil
}
