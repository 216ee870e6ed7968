package offline

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Inspection is the result of Inspect.
type Inspection struct {
	Cluster string // formatted like Node.ClusterID
	Node    int32
	// MultiNode reports that the cluster has other nodes. It is valid even if the state file is
	// corrupt.
	MultiNode bool
	// Problems prevent the node from starting: a corrupt state file, write-ahead log or metadata
	// group.
	Problems []string
	// WALAdvice says what to do if the first problem is a corrupt write-ahead log. Groups then
	// describes the logs as DiscardWAL would leave them.
	WALAdvice string
	// Replay is what a start writes back from the write-ahead log. Groups includes it.
	Replay raftlog.ReplayReport
	// Warnings do not prevent a start.
	Warnings []string
	// Groups has the metadata group, then the partitions by topic and index. Topics may be missing
	// if the metadata group is corrupt, and all are if the state file is.
	Groups []GroupInspection
}

// GroupInspection is the result of Inspect for one Raft group.
type GroupInspection struct {
	Topic     string // empty for the metadata group, and if Deleted
	TopicID   [16]byte
	Partition int32
	Group     raftid.Group
	Dir       string // relative to the data directory
	// Deleted reports that the topic was deleted. The next start removes the files.
	Deleted bool
	// Opens reports whether a start could open the group. If not, OpenError is the reason.
	Opens     bool
	OpenError string
	// Findings lists the corruption in log order, including parts that a start does not read.
	Findings []seglog.Finding
	// LacksStart is offlinelog.Inspection.LacksStart.
	LacksStart bool
	// Salvageable reports that DiscardCorrupt can remove the corruption, at the cost of Loss.
	Salvageable bool
	Loss        offlinelog.Loss
	// OlderValues reports that the partition is compacted, and that after Loss a key may have an older
	// value, or a deleted key a value.
	OlderValues bool
	// Advice says what to do about a stray file, or about corruption if the partition may have
	// replicas on other nodes.
	Advice string
	// LogStart is the log start offset, and Next the offset after the last record.
	LogStart, Next batch.Offset
	Segments       int
	Bytes          int64 // total size of the segments
	TornBytes      int64 // size of a torn tail that a start would truncate
	// Prefix describes the compacted prefix and the key runs, whose corruption is in Findings too.
	// PrefixDigest is the digest of the prefix's records, or nil if there is no prefix or it is
	// corrupt.
	Prefix       prefix.Inspection
	PrefixDigest []byte
	// Unfinished lists the operations that a crash interrupted and the next start completes:
	// "delete", "truncate" or "give up".
	Unfinished []string
	// Warnings report derived files that a start rebuilds: unusable snapshots, and invalid or
	// missing indexes.
	Warnings []string

	// wholeLoss is Loss with the idempotency keys that have expired.
	wholeLoss offlinelog.Loss
}

// Inspect validates a whole data directory as a start would, without changing it. Corruption is
// reported in the result; the errors are datadir.ErrInUse, statefile.ErrNotExist,
// datadir.ErrNewerFormat and those of the file system.
func Inspect(env Env, dir string) (Inspection, error) {
	d := newDirectory(env, dir)
	result, err := d.inspect()
	if err = d.finish(err); err != nil {
		return Inspection{}, fmt.Errorf("inspect data directory %s: %w", dir, err)
	}
	return result, nil
}

func (d *directory) inspect() (Inspection, error) {
	var result Inspection
	if err := d.LockExisting(); err != nil {
		return result, err
	}
	identityErr := d.ReadIdentity()
	result.MultiNode = identityErr == nil && d.Identity.MultiNode()
	err := d.ReadState()
	if datadir.IsCorruption(err) {
		result.Problems = []string{err.Error()}
		return result, nil
	}
	if err != nil {
		return result, err
	}
	result.Cluster, result.Node = d.ClusterID(), d.NodeID()
	if datadir.IsCorruption(identityErr) {
		result.Problems = []string{identityErr.Error()}
		return result, nil
	} else if identityErr != nil {
		return result, identityErr
	}
	if result.Replay, err = raftlog.PreviewWAL(d.State); datadir.IsCorruption(err) {
		result.Problems, result.WALAdvice = []string{err.Error()}, d.CorruptWALAdvice()
	} else if err != nil {
		return result, err
	}
	view, err := d.ReadTopics()
	if datadir.IsNewer(err) {
		return result, err
	}
	own := d.inspectGroup(d.MetadataConfig())
	result.Groups = []GroupInspection{own}
	if problem := cmp.Or(own.OpenError, errorText(err)); problem != "" {
		result.Problems = append(result.Problems, "metadata group: "+problem)
	}
	if err == nil {
		d.inspectTopics(view, &result)
	}
	return result, nil
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func (d *directory) inspectTopics(view *metadata.View, result *Inspection) {
	live := datadir.LiveGroups(view)
	for _, t := range view.All() {
		for i, p := range t.Partitions {
			recorded, _ := d.State.Group(raftid.Group(p.Group))
			wanted, _ := p.Placement().On(d.NodeID())
			warn := func(text string) { result.Warnings = append(result.Warnings, fmt.Sprintf("%s/%d %s", t.Name, i, text)) }
			switch {
			case recorded.Live && view.Tombstoned(metadata.PartitionID{Topic: t.ID, Partition: int32(i)}, recorded.Replica):
				warn("has a replica here that has left the partition; the next start removes it")
			case recorded.Live && slices.Contains(p.Placement().Lost, recorded.Replica):
				warn("is being rebuilt; the next start sets its files aside")
			case recorded.Live || wanted != 0 && wanted == recorded.Replica:
				result.Groups = append(result.Groups, d.inspectPartition(view, t, int32(i)))
			case wanted > recorded.Replica && metadata.IncarnationOf(wanted) >= d.Identity.Admitted():
				warn("has not been created yet; the next start creates it")
			}
		}
	}
	slices.SortStableFunc(result.Groups[1:], func(a, b GroupInspection) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	for _, g := range d.State.Groups() {
		switch known, _ := d.State.Group(g); {
		case !known.Live || live[g]:
		case view.GroupDeleted(uint64(g)):
			result.Groups = append(result.Groups, GroupInspection{
				Group: g, Dir: datadir.RelativeGroupDir(g), Deleted: true, Unfinished: []string{"delete"},
			})
		default:
			result.Warnings = append(result.Warnings, datadir.RelativeGroupDir(g)+" is an orphaned partition directory; a start does not remove it")
		}
	}
}

func (d *directory) inspectPartition(view *metadata.View, t *metadata.Topic, partition int32) GroupInspection {
	cfg := d.logConfig(t, partition)
	cfg.LearnsKeys = view.LearnsKeys(t)

	result := d.inspectGroup(cfg)
	result.Topic, result.TopicID, result.Partition = t.Name, t.ID, partition
	result.OlderValues = result.Salvageable && result.uncoversOlderValues(view, t)
	if !d.HoldsOnlyReplica(t, partition) {
		if result.Advice == repairadvice.RepairFileSystem { // a rebuild needs no operator
			result.Advice = ""
		}
		result.Advice = cmp.Or(result.Advice, repairadvice.OnReplicated(t, partition, d.NodeID()))
	}
	return result
}

// uncoversOlderValues returns the value of OlderValues for Loss.
func (g GroupInspection) uncoversOlderValues(view *metadata.View, t *metadata.Topic) bool {
	return g.Loss.UncoversOlderValues() && (g.Prefix.CleanPoint > 0 || view.MayCompact(t))
}

func (d *directory) inspectGroup(cfg raftlog.Config) GroupInspection {
	found := offlinelog.Inspect(cfg)
	result := GroupInspection{Group: cfg.Identity.Group, Dir: datadir.RelativeGroupDir(cfg.Identity.Group)}
	if found.Salvageable {
		if err := found.PlanTransactions(cfg, &lossrules.Tracker{}); err != nil {
			found.Salvageable = false
			result.Advice = fmt.Sprintf("the loss cannot be determined: %v; check the disk, and run `oncemq check-data` again", err)
		}
	}

	result.Opens, result.OpenError = found.Err == nil, errorText(found.Err)
	result.Findings, result.TornBytes, result.LacksStart = found.Log.Findings, found.Log.TornBytes, found.LacksStart
	result.Salvageable, result.Loss, result.LogStart = found.Salvageable, found.Loss, found.LogStart
	result.wholeLoss = found.Loss
	result.Loss.Keys = offlinelog.Subtract(found.Loss.Keys, []offlinelog.OffsetRange{{Next: datadir.KeyFloor(found.KeyState)}})
	result.Segments = len(found.Log.Segments)
	result.Next = max(found.LogStart, found.Log.NextOffset)
	result.addPrefix(cfg, found.Prefix)
	for _, s := range found.Log.Segments {
		result.Bytes += s.Bytes
	}
	if at := slices.IndexFunc(found.Log.Findings, raftlog.IsForeign); at >= 0 {
		result.Advice = fmt.Sprintf("%q is not a file of the log: move it out of the data directory, or undo its renaming, "+
			"and run `oncemq check-data` again", found.Log.Findings[at].File)
	}
	if (vfs.IsUnreadable(found.Err) || found.Prefix.HasBadInode()) && !found.Salvageable {
		result.Advice = cmp.Or(result.Advice, repairadvice.RepairFileSystem)
	}
	if limit := found.Log.LogStartLimit; found.Salvageable && limit > found.Loss.Kept().First {
		result.Warnings = append(result.Warnings, fmt.Sprintf(
			"an entry that moved the log start is unreadable: deleted records before offset %d may be served again", limit))
	}
	if found.PendingIntent != "" && !errors.Is(found.Err, raftlog.ErrLossUnfinished) {
		result.Unfinished = []string{found.PendingIntent}
	}
	for _, b := range found.Snapshots {
		if b.Err != nil {
			result.Warnings = append(result.Warnings, b.Err.Error())
		}
	}
	for _, name := range found.Log.InvalidIndexes {
		result.Warnings = append(result.Warnings, name+" is missing or does not match its segment; it will be rebuilt")
	}
	return result
}

// addPrefix adds the compacted prefix, whose findings precede those of the segments.
func (g *GroupInspection) addPrefix(cfg raftlog.Config, found prefix.Inspection) {
	g.Prefix = found
	var findings []seglog.Finding
	for _, f := range found.Findings {
		findings = append(findings, seglog.Finding{File: f.File, Position: f.Position, Detail: f.Detail})
	}
	g.Findings = append(findings, g.Findings...)
	if found.Unproven && found.CleanPoint > 0 {
		g.Warnings = append(g.Warnings, "the manifest of the compacted prefix is lost: "+
			"its files are proved by their SHA-256, but a missing file would go unnoticed, "+
			"and an outdated file that a crash has left behind would be used")
	}
	if found.CleanPoint == 0 || len(findings) > 0 {
		return
	}
	if digest, err := offlinelog.DigestPrefix(cfg); err == nil {
		g.PrefixDigest = digest[:]
	} else {
		g.Warnings = append(g.Warnings, err.Error())
	}
}
