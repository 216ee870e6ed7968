package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// ReadMetadata serves adminapi.ReadMetadata.
func (n *Node) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	if err := n.client.Confirm(ctx); err != nil {
		return adminapi.Chunk{}, err
	}
	body, err := n.metadata.Export(ctx)
	if id := n.dir.Cluster(); err == nil && id != n.dir.State.Node().Cluster { // a fork must not continue the original's backup
		body, err = metadata.WithClusterID(body, id)
	}
	return adminapi.NewChunk(body, a.Skip), err
}

// DescribeLog serves adminapi.DescribeLog.
func (n *Node) DescribeLog(ctx context.Context, a adminapi.DescribeLogArguments) (r adminapi.LogRange, err error) {
	topic, err := n.findLog(ctx, a.LogID)
	if errors.Is(err, metadata.ErrUnknownTopic) {
		return adminapi.LogRange{Deleted: true}, nil
	} else if err != nil {
		return r, err
	}
	if leader := n.Leadership(topic, a.Partition).Leader; leader > 0 && leader != n.NodeID() {
		return adminapi.LogRange{Redirect: leader}, nil
	}
	c, err := n.committed(ctx, a.LogID)
	if err != nil {
		return r, err
	}
	m := c.Log.Prefix().Manifest()
	newPrefix := m.CleanPoint > c.LogStart && cmp.Or(cmp.Compare(int64(m.CleanPoint), a.CleanPoint), cmp.Compare(int64(m.Floor), a.TombstoneFloor)) > 0
	if newPrefix || m.KeysEnd > 0 {
		pin := n.backupPins.pin(a.LogID, c.Log.Prefix(), newPrefix)
		pinned := pin.Manifest()
		if pinned.KeysEnd > 0 {
			r.Keys = prefix.Manifest{KeysEnd: pinned.KeysEnd, Runs: pinned.Runs}.AppendTo(nil)
		}
		pinned.KeysEnd, pinned.Runs = 0, nil
		if newPrefix {
			m, r.Prefix = pinned, pinned.AppendTo(nil)
		}
		// The files may depend on entries that were applied after c was read.
		if c, err = n.committed(ctx, a.LogID); err != nil {
			return adminapi.LogRange{}, err
		}
		pin.end.Store(uint64(c.Last))
	}
	r.Start, r.End = uint64(c.Log.ExportStart(max(c.LogStart, m.CleanPoint), c.Last)), uint64(c.Last)
	r.LogStart, r.HighWatermark = int64(c.LogStart), int64(c.HighWatermark)
	if last := seglog.Index(a.Last); last > 0 && last <= c.Last {
		entry, err := c.Log.Export(last, last)
		if err == nil {
			r.LastChecksum = new(adminapi.Checksum(entry))
		} else if !errors.Is(err, seglog.ErrOutOfRange) {
			return r, exportError(err)
		}
	}
	return r, nil
}

// ReadLog serves adminapi.ReadLog.
func (n *Node) ReadLog(ctx context.Context, a adminapi.ReadLogArguments) (none adminapi.Chunk, err error) {
	topic, err := n.findLog(ctx, a.LogID)
	if err != nil {
		return none, err
	}
	if pin := n.backupPins.renew(a); a.File != nil {
		chunk, err := pin.read(*a.File)
		if errors.Is(err, partition.ErrCorrupt) {
			n.repair.reportCorruptPrefix(seglog.GroupID(topic.Partitions[a.Partition].Group))
		}
		return chunk, err
	}
	c, err := n.committed(ctx, a.LogID)
	if err != nil {
		return none, err
	}
	var whole []byte
	switch from, last := seglog.Index(a.From), min(seglog.Index(a.To), c.Last); {
	case a.Snapshot && c.Log.HasSnapshot(from):
		whole, err = c.Log.ExportSnapshot(from)
	case a.Snapshot:
		err = fs.ErrNotExist
	case from > last:
		return none, fmt.Errorf("%w: entries %d to %d, but the last committed one is %d", partition.ErrOutOfRange, from, a.To, c.Last)
	default:
		whole, err = c.Log.Export(from, last)
	}
	_, corrupt := errors.AsType[*snapshot.CorruptionError](err)
	if errors.Is(err, seglog.ErrOutOfRange) || a.Snapshot && (errors.Is(err, fs.ErrNotExist) || corrupt) {
		return adminapi.Chunk{Gone: true}, nil
	} else if err != nil {
		return none, exportError(err)
	}
	chunk := adminapi.NewChunk(whole, a.Skip)
	chunk.HasSnapshot = c.Log.HasSnapshot(seglog.Index(a.From))
	return chunk, nil
}

// DescribeEnds serves adminapi.DescribeEnds. It leaves out the partitions whose leadership it
// cannot confirm within endsTimeout.
func (n *Node) DescribeEnds(ctx context.Context, a adminapi.DescribeEndsArguments) (adminapi.Ends, error) {
	ctx, cancel := context.WithTimeout(ctx, endsTimeout)
	defer cancel()
	var (
		mu    sync.Mutex
		reads sync.WaitGroup
	)
	ends, slots := adminapi.Ends{}, make(chan struct{}, endsInFlight)
	slices.Sort(a.Groups)
	for _, t := range n.Topics().All() {
		for i, placed := range t.Partitions {
			if _, asked := slices.BinarySearch(a.Groups, placed.Group); !asked {
				continue
			}
			if p, ok := n.Partition(t.ID, int32(i)); ok && p.Status().Ready {
				slots <- struct{}{}
				reads.Go(func() {
					defer func() { <-slots }()
					if c, err := p.Committed(ctx); err == nil {
						mu.Lock()
						defer mu.Unlock()
						ends[placed.Group] = uint64(c.Last)
					}
				})
			}
		}
	}
	reads.Wait()
	return ends, nil
}

const (
	// endsTimeout is as long as a pause of commits, after which the ends are useless.
	endsTimeout = 2 * time.Second
	// endsInFlight limits the concurrent ReadIndex rounds of one DescribeEnds.
	endsInFlight = 1024
)

// findLog returns the topic of a partition. It returns metadata.ErrUnknownTopic only after it has
// confirmed the metadata.
func (n *Node) findLog(ctx context.Context, id adminapi.LogID) (*metadata.Topic, error) {
	if id.Cluster != n.dir.Cluster() {
		return nil, clienterr.New("node %d belongs to another cluster, %s", n.NodeID(), n.ClusterID())
	}
	for confirmed := false; ; confirmed = true {
		if t, ok := n.Topics().ByID(id.Topic); ok && id.Partition >= 0 && int(id.Partition) < len(t.Partitions) {
			return t, nil
		}
		if confirmed {
			return nil, metadata.ErrUnknownTopic
		}
		if err := n.client.Confirm(ctx); err != nil {
			return nil, err
		}
	}
}

func (n *Node) committed(ctx context.Context, id adminapi.LogID) (partition.Committed, error) {
	p, ok := n.Partition(id.Topic, id.Partition)
	if !ok {
		return partition.Committed{}, raftgroup.ErrNotLeader
	}
	return p.Committed(ctx)
}

// exportError translates a failed read of a log for the client.
func exportError(err error) error {
	switch {
	case datadir.IsCorruption(err):
		return fmt.Errorf("%w: %w", partition.ErrCorrupt, err)
	case errors.Is(err, fs.ErrClosed): // the replica has moved or its topic was deleted
		return raftgroup.ErrNotLeader
	}
	return err
}

const (
	// backupPinTimeout is how long a pin outlasts the last read of its backup run.
	backupPinTimeout = 2 * time.Minute
	// backupPinsMax limits the pins of a node. At the limit the least recently used one ends.
	backupPinsMax = 256
	// prefixPartBytes is the most that one read returns of a prefix file.
	prefixPartBytes = 1 << 20
)

// backupPins keeps the prefix files and key runs that backups are copying. Passes and merges may
// replace them faster than a backup can read them all. The zero value is ready for use.
type backupPins struct {
	mu   sync.Mutex
	pins []*backupPin // at most one for each partition, least recently used first
}

type backupPin struct {
	*prefix.Pin
	log   adminapi.LogID
	store *prefix.Store
	timer *time.Timer
	end   atomic.Uint64 // the last entry that its backup run copies
}

// pin keeps a store's key runs, and its prefix files if withPrefix is set. It ends any earlier pin
// of the partition.
func (b *backupPins) pin(log adminapi.LogID, store *prefix.Store, withPrefix bool) *backupPin {
	pin := store.PinPart(func(m prefix.Manifest) prefix.Manifest {
		if !withPrefix {
			m.Files = nil
		}
		return m
	})
	p := &backupPin{Pin: pin, log: log, store: store}
	b.mu.Lock()
	p.timer = time.AfterFunc(backupPinTimeout, func() { b.release(p) })
	var replaced *backupPin
	if i := b.find(log); i >= 0 || len(b.pins) == backupPinsMax {
		i = max(i, 0)
		replaced, b.pins = b.pins[i], slices.Delete(b.pins, i, i+1)
	}
	b.pins = append(b.pins, p)
	b.mu.Unlock()
	if replaced != nil {
		b.release(replaced)
	}
	return p
}

func (b *backupPins) find(log adminapi.LogID) int {
	return slices.IndexFunc(b.pins, func(p *backupPin) bool { return p.log == log })
}

// release ends a pin. It may wait for the disk.
func (b *backupPins) release(p *backupPin) {
	b.mu.Lock()
	p.timer.Stop()
	b.pins = slices.DeleteFunc(b.pins, func(other *backupPin) bool { return other == p })
	b.mu.Unlock()
	p.Release()
}

// renew restarts the timeout of the pin for a read and returns the pin, or nil if there is none.
// The reads of later runs do not count, or frequent backups would keep deleted records forever.
func (b *backupPins) renew(a adminapi.ReadLogArguments) *backupPin {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := b.find(a.LogID)
	if i < 0 || max(a.From, a.To) > b.pins[i].end.Load() {
		return nil
	}
	p := b.pins[i]
	p.timer.Reset(backupPinTimeout)
	b.pins = append(slices.Delete(b.pins, i, i+1), p)
	return p
}

// read serves ReadLog for a part of a pinned file. p may be nil. The files hold only committed
// data, so the replica need not lead any longer.
func (p *backupPin) read(part adminapi.FilePart) (adminapi.Chunk, error) {
	f, ok := p.file(part.SHA256)
	switch {
	case !ok:
		return adminapi.Chunk{Gone: true}, nil
	case part.Position < 0 || part.Position >= f.Bytes:
		return adminapi.Chunk{}, fmt.Errorf("%w: position %d of a file of %d bytes", partition.ErrOutOfRange, part.Position, f.Bytes)
	case part.Verify:
		if err := p.store.VerifyFile(f, nil); err != nil {
			return adminapi.Chunk{}, exportError(err)
		}
	}
	data := make([]byte, min(prefixPartBytes, f.Bytes-part.Position))
	if err := p.ReadAt(f, data, part.Position); err != nil {
		return adminapi.Chunk{}, exportError(err)
	}
	return adminapi.NewChunk(data, 0), nil
}

func (p *backupPin) file(sum [sha256.Size]byte) (prefix.File, bool) {
	if p != nil {
		for _, f := range p.Manifest().AllFiles() {
			if f.SHA256 == sum {
				return f, true
			}
		}
	}
	return prefix.File{}, false
}
