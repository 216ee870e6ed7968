// Package backupsource is a node's side of a backup. It serves the committed entries of the
// partitions that the node leads, and the metadata, to package backup.
//
// A backup run first describes a log and then reads it in chunks. The compacted prefix and the key
// runs are files that may be replaced meanwhile, so describing a log pins them for that run.
package backupsource

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

const (
	// endsTimeout is as long as a pause of commits, after which the ends are useless.
	endsTimeout = 2 * time.Second
	// endsInFlight limits the concurrent ReadIndex rounds of one DescribeEnds.
	endsInFlight = 1024
)

// Config is what a Source needs. All fields are required.
type Config struct {
	Dir *datadir.Dir
	// View returns the local metadata, and Export a snapshot of it.
	View   func() *metadata.View
	Export func(context.Context) ([]byte, error)
	// Confirm waits until the local metadata has all that was committed before the call.
	Confirm func(context.Context) error
	Leaders *leadertable.Table
	// Replica returns the local replica of a partition, if it is open.
	Replica func(topic [16]byte, index int32) (*partition.Replica, bool)
}

// Source serves the requests of backups. Its methods are safe for concurrent use.
type Source struct {
	cfg  Config
	pins pinSet
}

// New returns a Source without pins.
func New(cfg Config) *Source { return &Source{cfg: cfg} }

// ReadMetadata serves adminapi.ReadMetadata.
func (s *Source) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	if err := s.cfg.Confirm(ctx); err != nil {
		return adminapi.Chunk{}, err
	}
	body, err := s.cfg.Export(ctx)

	// A fork's metadata has the ID of the original cluster, whose backup it must not continue.
	if id := s.cfg.Dir.Cluster(); err == nil && id != s.cfg.Dir.State.Node().Cluster {
		body, err = metadata.WithClusterID(body, id)
	}
	return adminapi.NewChunk(body, a.Skip), err
}

// DescribeLog serves adminapi.DescribeLog.
func (s *Source) DescribeLog(ctx context.Context, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	placed, err := s.findLog(ctx, a.LogID)
	if errors.Is(err, metadata.ErrUnknownTopic) {
		return adminapi.LogRange{Deleted: true}, nil
	}
	if err != nil {
		return adminapi.LogRange{}, err
	}

	if leader := s.cfg.Leaders.Leadership(placed).Leader; leader > 0 && leader != s.cfg.Dir.NodeID() {
		return adminapi.LogRange{Redirect: leader}, nil
	}
	if a.SharesAfter != nil {
		return s.describeShares(ctx, a.LogID, a.SharesAfter)
	}
	return s.describeLocal(ctx, a)
}

// describeLocal describes a log that this node leads, and pins the files that the backup needs.
func (s *Source) describeLocal(ctx context.Context, a adminapi.DescribeLogArguments) (r adminapi.LogRange, _ error) {
	c, err := s.committed(ctx, a.LogID)
	if err != nil {
		return r, err
	}

	manifest := c.Log.Prefix().Manifest()
	newPrefix := manifest.CleanPoint > c.LogStart && isAheadOfBackup(manifest, a)
	if newPrefix || manifest.KeysEnd > 0 {
		// A pass may have ended since the manifest was read, so only the pin's manifest is sent.
		p := s.pins.add(a.LogID, c.Log.Prefix(), newPrefix)
		files, keys := splitManifest(p.Manifest())
		if keys.KeysEnd > 0 {
			r.Keys = keys.AppendTo(nil)
		}
		if newPrefix {
			manifest = files
			r.Prefix = files.AppendTo(nil)
		}

		// The files may depend on entries that were applied after c was read.
		before := c.Last
		if c, err = s.committed(ctx, a.LogID); err != nil {
			return adminapi.LogRange{}, err
		}

		// Learned keys are below the end of the runs, so no snapshot would show that the pinned ones
		// lack them.
		if c.KeysLearnedAt > before {
			return s.describeLocal(ctx, a)
		}
		p.end.Store(uint64(c.Last))
	}

	r.Start = uint64(c.Log.ExportStart(max(c.LogStart, manifest.CleanPoint), c.Last))
	r.End = uint64(c.Last)
	r.LogStart = int64(c.LogStart)
	r.HighWatermark = int64(c.HighWatermark)

	// With the checksum of its last entry, the backup can tell whether this log continues its copy.
	if last := raftid.Index(a.Last); last > 0 && last <= c.Last {
		switch entry, err := c.Log.Export(last, last); {
		case err == nil:
			r.LastChecksum = new(adminapi.Checksum(entry))
		case !errors.Is(err, seglog.ErrOutOfRange):
			return r, exportError(err)
		}
	}
	return r, nil
}

// isAheadOfBackup reports whether a prefix is compacted further than the one that a backup has.
func isAheadOfBackup(m prefix.Manifest, a adminapi.DescribeLogArguments) bool {
	if int64(m.CleanPoint) != a.CleanPoint {
		return int64(m.CleanPoint) > a.CleanPoint
	}
	return int64(m.Floor) > a.TombstoneFloor
}

// splitManifest separates the prefix files from the key runs.
func splitManifest(m prefix.Manifest) (files, keys prefix.Manifest) {
	keys = prefix.Manifest{KeysEnd: m.KeysEnd, Runs: m.Runs}
	m.KeysEnd = 0
	m.Runs = nil
	return m, keys
}

// ReadLog serves adminapi.ReadLog. It rests before it responds while the node's small syncs are
// slow. No pause of commits waits for that, because a backup reads no log during its pause.
func (s *Source) ReadLog(ctx context.Context, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	task := s.cfg.Dir.Pacer.Start(ctx)
	chunk, err := s.readLog(ctx, a)
	if err != nil {
		return adminapi.Chunk{}, err
	}
	return chunk, task.Step()
}

func (s *Source) readLog(ctx context.Context, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	if _, err := s.findLog(ctx, a.LogID); err != nil {
		return adminapi.Chunk{}, err
	}

	// Reads of entries renew the pin too, since their run may still need the files.
	p := s.pins.renew(a)
	if a.File != nil {
		return p.read(*a.File)
	}

	c, err := s.committed(ctx, a.LogID)
	if err != nil {
		return adminapi.Chunk{}, err
	}
	return readCommitted(c, a)
}

// readCommitted serves ReadLog for entries or a snapshot.
func readCommitted(c partition.Committed, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	from := raftid.Index(a.From)
	last := min(raftid.Index(a.To), c.Last)

	var whole []byte
	var err error
	switch {
	case a.Snapshot && c.Log.HasSnapshot(from):
		whole, err = c.Log.ExportSnapshot(from)
	case a.Snapshot:
		err = fs.ErrNotExist
	case from > last:
		return adminapi.Chunk{}, fmt.Errorf("%w: entries %d to %d, but the last committed one is %d",
			partition.ErrOutOfRange, from, a.To, c.Last)
	default:
		whole, err = c.Log.Export(from, last)
	}

	_, corrupt := errors.AsType[*snapshot.CorruptionError](err)
	snapshotGone := a.Snapshot && (errors.Is(err, fs.ErrNotExist) || corrupt)
	if snapshotGone || errors.Is(err, seglog.ErrOutOfRange) {
		return adminapi.Chunk{Gone: true}, nil
	}
	if err != nil {
		return adminapi.Chunk{}, exportError(err)
	}

	chunk := adminapi.NewChunk(whole, a.Skip)
	chunk.HasSnapshot = c.Log.HasSnapshot(from)
	return chunk, nil
}

// DescribeEnds serves adminapi.DescribeEnds. It leaves out the partitions whose leadership it
// cannot confirm within endsTimeout.
func (s *Source) DescribeEnds(ctx context.Context, a adminapi.DescribeEndsArguments) (adminapi.Ends, error) {
	ctx, cancel := context.WithTimeout(ctx, endsTimeout)
	defer cancel()

	var mu sync.Mutex
	ends := adminapi.Ends{}
	readEnd := func(group uint64, p *partition.Replica) {
		if c, err := p.Committed(ctx); err == nil {
			mu.Lock()
			defer mu.Unlock()
			ends[group] = uint64(c.Last)
		}
	}

	var reads sync.WaitGroup
	turns := make(chan struct{}, endsInFlight)
	slices.Sort(a.Groups)
	for _, t := range s.cfg.View().All() {
		for i, placed := range t.Partitions {
			if _, asked := slices.BinarySearch(a.Groups, placed.Group); !asked {
				continue
			}

			if p, ok := s.cfg.Replica(t.ID, int32(i)); ok && p.Status().Ready {
				turns <- struct{}{}
				reads.Go(func() {
					defer func() { <-turns }()
					readEnd(placed.Group, p)
				})
			}
		}
	}

	reads.Wait()
	return ends, nil
}

// findLog returns the partition of a log, or metadata.ErrUnknownTopic.
func (s *Source) findLog(ctx context.Context, id adminapi.LogID) (*metadata.Partition, error) {
	if dir := s.cfg.Dir; id.Cluster != dir.Cluster() {
		return nil, clienterr.New("node %d belongs to another cluster, %s", dir.NodeID(), dir.ClusterID())
	}
	if placed, err := s.lookUp(id); err == nil {
		return placed, nil
	}

	// The backup takes an unknown topic for deleted, so stale metadata must not decide that.
	if err := s.cfg.Confirm(ctx); err != nil {
		return nil, err
	}
	return s.lookUp(id)
}

func (s *Source) lookUp(id adminapi.LogID) (*metadata.Partition, error) {
	t, ok := s.cfg.View().ByID(id.Topic)
	if !ok || id.Partition < 0 || int(id.Partition) >= len(t.Partitions) {
		return nil, metadata.ErrUnknownTopic
	}
	return &t.Partitions[id.Partition], nil
}

func (s *Source) committed(ctx context.Context, id adminapi.LogID) (partition.Committed, error) {
	p, ok := s.cfg.Replica(id.Topic, id.Partition)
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
