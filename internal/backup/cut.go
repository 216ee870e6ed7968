package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// This file keeps transactions whole. The partitions are downloaded at different moments, so one
// stored log could have a transaction's commit marker while another lacks its records. The run
// therefore ends with a cut: it has the coordinators finish their commits and hold back new ones,
// notes where every log ends, and lets them go on. Then it extends each stored log to exactly that
// end. Every transaction in the backup is committed in all its partitions or in none, and a
// restored node aborts the open ones.

// cutAttempts is how often a run tries a cut, since each one delays commits for up to 2 s.
const cutAttempts = 5

// endsMax limits the partitions of one DescribeEnds.
const endsMax = 4096

// ends has the index of each log's last entry at a cut.
type ends map[raftid.Group]raftid.Index

// cut extends all stored logs to a cut, and returns the metadata from after it. After
// ErrUnavailable the stored logs are as before, and need to catch up again.
func (r *run) cut(ctx context.Context) ([]byte, error) {
	noted, err := r.noteEnds(ctx)
	if err != nil {
		return nil, unavailable(err)
	}

	// The metadata is read after the ends, so that it covers every producer ID below them.
	body, err := r.readMetadata(ctx)
	if err != nil {
		return nil, err
	}

	logs := r.next.Logs
	return body, forEach(ctx, len(logs), func(ctx context.Context, i int) error {
		if logs[i].order() == metadata.BackupNever {
			return nil
		}

		err := unavailable(errors.New("it has no leader, or was just created"))
		if end, ok := noted[logs[i].Group]; ok {
			err = r.extend(ctx, &logs[i], end)
		}
		if err != nil {
			return fmt.Errorf("copy %s: %w", &logs[i], err)
		}
		return nil
	})
}

// noteEnds returns the ends of the logs that have a leader, in the phases of phaseOrder, while no
// transaction is being committed.
func (r *run) noteEnds(ctx context.Context) (ends, error) {
	pause, err := r.Source.PauseCommits(ctx)
	if err != nil {
		return nil, fmt.Errorf("pause the commits of transactions: %w", err)
	}
	noted := ends{}
	for _, order := range phaseOrder {
		var groups []uint64
		for _, l := range r.next.Logs {
			if l.order() == order {
				groups = append(groups, uint64(l.Group))
			}
		}
		for some := range slices.Chunk(groups, endsMax) {
			maps.Copy(noted, r.askForEnds(ctx, some))
		}
	}

	if err := r.Source.ResumeCommits(ctx, pause); err != nil {
		return nil, fmt.Errorf("note the end of each log: %w", err)
	}
	return noted, nil
}

// askForEnds asks all nodes at once. It does not wait for the others once every log has an end, so
// a node that is down costs nothing.
func (r *run) askForEnds(ctx context.Context, groups []uint64) ends {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var (
		mu    sync.Mutex
		calls sync.WaitGroup
	)
	noted := ends{}
	for _, b := range r.view.Brokers() {
		calls.Go(func() {
			found, _ := r.Source.DescribeEnds(ctx, b.ID, adminapi.DescribeEndsArguments{Groups: groups}) // the caller misses its logs

			mu.Lock()
			defer mu.Unlock()
			for group, end := range found {
				noted[raftid.Group(group)] = raftid.Index(end)
			}
			if len(noted) == len(groups) {
				cancel()
			}
		})
	}
	calls.Wait()
	return noted
}

// extend downloads the entries of a log up to end. It keeps the prefix, the key runs and the log
// start offset, because the leader's may depend on later entries. Without leaderKeys, the downloader
// takes no snapshot that needs key runs: the stored ones were pinned before it.
func (r *run) extend(ctx context.Context, l *storedLog, end raftid.Index) error {
	if l.AsOf != r.next.Started {
		return unavailable(errors.New("it was just created"))
	}
	if l.End.Index == end {
		return nil
	}

	d := r.newDownloader(l)
	_, err := d.describe(ctx)
	if err == nil {
		err = d.downloadUpTo(ctx, end)
	}
	err = errors.Join(err, d.closeSegment())
	if errors.Is(err, errDeleted) {
		return unavailable(err)
	}
	if err != nil {
		return err
	}

	termJumped := d.log.End.Term-l.End.Term >= raftlog.ForcedTermJump/2 // see checkNoAcceptedLoss
	if d.log.End.Index != end || termJumped {
		return unavailable(errors.New("it was recovered during the run"))
	}
	*l = d.log
	return nil
}
