// Package offline works on the data directory of a stopped node.
//
// Inspect finds corruption and changes nothing. The other commands do what a running node must not
// decide by itself: DiscardCorrupt and DiscardWAL give up corrupt records, RecoverMetadata gives up
// lost voters, and Fork turns a copy of a cluster into a new one. Each of them locks the directory,
// makes a plan by reading only, and writes once the caller has confirmed that plan.
//
// Giving up records also affects consumers. If a log is cut back from offset 100 to 80, a consumer
// group that has committed 95 would skip the next 15 records. A stopped node has no coordinator, so
// this package reads __consumer_offsets itself and moves such commits back.
package offline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Env holds the external dependencies of the commands.
type Env struct {
	FS vfs.FS
	// Boot is the machine's boot ID.
	Boot [16]byte
	// Random gives a disk ID to a directory that has no identity file.
	Random io.Reader
	// Dial connects to another node, for RecoverMetadata. nil means TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// directory is the data directory of a stopped node.
type directory struct {
	datadir.Dir
	random io.Reader
	dial   func(ctx context.Context, address string) (net.Conn, error)
}

func newDirectory(env Env, path string) *directory {
	return &directory{Dir: datadir.Dir{FS: env.FS, Path: path, Boot: env.Boot}, random: env.Random, dial: env.Dial}
}

// finish closes the directory after a command that ended with err, and classifies the errors.
func (d *directory) finish(err error) error { return datadir.Classify(errors.Join(err, d.Close())) }

// lockAndReadMetadata locks the directory and returns its metadata without changing anything else.
// The logs then read as they would after the replay of the write-ahead log.
func (d *directory) lockAndReadMetadata() (*metadata.View, error) {
	view, err := d.lockAndReadTopics()
	if err != nil {
		return nil, err
	}
	if _, err = raftlog.PreviewWAL(d.State); datadir.IsCorruption(err) {
		err = fmt.Errorf("%w; %s", err, d.CorruptWALAdvice())
	}
	return view, err
}

// lockAndReadTopics is lockAndReadMetadata without the write-ahead log, which holds no metadata.
func (d *directory) lockAndReadTopics() (*metadata.View, error) {
	err := d.LockExisting()
	if err == nil {
		err = d.Lock()
	}
	if err != nil {
		return nil, err
	}
	if err := d.ReadState(); err != nil {
		return nil, err
	}
	if err := d.ReadIdentity(); err != nil {
		return nil, err
	}
	// ReadTopics stops silently at corruption, and would return outdated metadata.
	if err := offlinelog.Inspect(d.MetadataConfig()).Err; err != nil {
		return nil, fmt.Errorf("read the metadata: %w", err)
	}
	view, err := d.ReadTopics()
	if err != nil {
		return nil, err
	}
	return view, d.CheckIdentity(view)
}

// raiseIdentity must precede every write of a command, which may use the formats of
// metadata.VersionMin. The releases that cannot read them then reject the directory as a whole.
func (d *directory) raiseIdentity() error {
	return d.Identity.Finalize(metadata.VersionMin, d.State.Node().Cluster, d.random)
}

// openForWriting opens the state file for a command that changes a stopped node.
func (d *directory) openForWriting() error {
	if err := d.raiseIdentity(); err != nil {
		return err
	}
	if _, err := d.OpenState(); err != nil {
		return err
	}
	d.State.Claim() // the command's records must not hide a restored directory
	return raftlog.ReplayWALAndKeep(d.State, d.GroupDir)
}

// logConfig is PartitionConfig for the tools that work on a stopped node.
func (d *directory) logConfig(t *metadata.Topic, partition int32) raftlog.Config {
	cfg, placement := d.PartitionConfig(t, partition), t.Partitions[partition].Placement()
	recorded, _ := d.State.Group(cfg.Identity.Group)
	cfg.Alone = d.HoldsOnlyReplica(t, partition) && placement.Voters[0] == cfg.Identity.Replica
	cfg.ForceDue = placement.Forced.Replica == cfg.Identity.Replica && !datadir.IsForced(placement.Forced, batch.Term(recorded.Term))
	return cfg
}
