package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Inspection is what Inspect found in a data directory.
type Inspection struct {
	Cluster string // as Node.ClusterID
	Node    int32
	// Several says that the cluster has other nodes. It is known with a damaged state file too.
	MultiNode bool
	// Problems keep the whole node from starting: damage of the state file or of raft0.
	Problems []string
	// Warnings are what an operator should know, and a start reports.
	Warnings []string
	// Groups are raft0 and the partitions, by topic and partition. Behind damage of raft0 topics may be missing, and with
	// a damaged state file all of them are.
	Groups []GroupInspection
}

// GroupInspection is what Inspect found of one group.
type GroupInspection struct {
	Topic     string // "" for raft0, and when Deleted
	TopicID   [16]byte
	Partition int32
	Replicas  int // of the partition, this one among them
	Group     seglog.GroupID
	Dir       string // within the data directory
	// Deleted: the topic was deleted, and the next start removes the files.
	Deleted bool
	// Opens says that a start would open the group; else Why says why not.
	Opens     bool
	OpenError string
	// Findings are the damage in the log, in its order: also what a start does not read, and only meets when it is read.
	Findings []seglog.Finding
	// Salvageable reports that GiveUp can remove the corruption, at the cost of Loss.
	Salvageable bool
	Loss        raftlog.Loss
	// LogStart is the first offset that is not deleted, and Next follows the last one.
	LogStart, Next      batch.Offset
	Segments, Snapshots int
	Bytes               int64 // of the segments
	TornBytes           int64 // of a bad end that a start would cut off
	// Unfinished is what a crash has interrupted, and the next start ends: "delete", "truncate", "give up".
	Unfinished []string
	// Warnings are damage of files that are made anew: base snapshots that are passed over, wrong or missing indexes.
	Warnings []string
}

// Inspect reads a whole data directory, judges it as a start would, and changes nothing. Of env it uses FS and Boot. It
// fails only when nothing can be said: with ErrInUse, raftlog.ErrNoState, ErrNewerFormat, or an error of the file system.
func Inspect(env Env, dir string) (Inspection, error) {
	n := &Node{env: env, cfg: Config{Dir: dir}}
	result, err := n.inspect()
	if n.lock != nil {
		err = errors.Join(err, n.lock.Close())
	}
	if err != nil {
		return Inspection{}, fmt.Errorf("inspect data directory %s: %w", dir, classify(err))
	}
	return result, nil
}

func (n *Node) inspect() (Inspection, error) {
	var result Inspection
	if err := n.lockExisting(); err != nil {
		return result, err
	}
	foundersErr := n.readFounders()
	result.MultiNode = len(n.cluster.founders) > 1
	state, report, err := raftlog.ReadState(n.env.FS, n.cfg.Dir, n.env.Boot)
	if isCorruption(err) {
		result.Problems = []string{err.Error()}
		return result, nil
	}
	if err != nil {
		return result, err
	}
	n.setState(state, report.SameBoot)
	result.Cluster, result.Node = n.ClusterID(), n.NodeID()
	if isCorruption(foundersErr) {
		result.Problems = []string{foundersErr.Error()}
		return result, nil
	} else if foundersErr != nil {
		return result, foundersErr
	}
	view, err := n.readTopics()
	if isNewer(err) {
		return result, err
	}
	own := n.inspectGroup(n.metadataConfig())
	result.Groups = []GroupInspection{own}
	for _, problem := range []string{own.OpenError, errorText(err)} {
		if problem != "" && len(result.Problems) == 0 {
			result.Problems = []string{"raft0: " + problem}
		}
	}
	if err == nil {
		n.inspectTopics(view, &result)
	}
	return result, nil
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// lockExisting takes the lock of a data directory that was used before. Without a LOCK nobody can hold it: the directory
// is a copy, and is left as it is.
func (n *Node) lockExisting() error {
	names, err := n.env.FS.List(n.cfg.Dir)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "state-") }) {
		return raftlog.ErrNoState
	}
	if !slices.Contains(names, lockName) {
		return nil
	}
	n.lock, err = n.takeLock()
	return err
}

func (n *Node) takeLock() (io.Closer, error) {
	return n.env.FS.Lock(filepath.Join(n.cfg.Dir, lockName))
}

// readFounders finds out who else has a replica of raft0.
func (n *Node) readFounders() error {
	founders, err := bootstrap.ReadFounders(n.env.FS, n.cfg.Dir)
	for i := range founders {
		n.cluster.founders = append(n.cluster.founders, int32(i)+1)
	}
	return err
}

// readTopics returns the metadata as raft0's log adds it up, up to the first damage, if there is any.
func (n *Node) readTopics() (*metadata.View, error) {
	var commands [][]byte
	base, err := raftlog.ReadGroup(n.metadataConfig(), func(e seglog.Entry) error {
		if e.Kind == seglog.KindCommand {
			commands = append(commands, slices.Clone(e.Data))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	state, err := metadata.Parse(base.Body)
	if err != nil {
		return nil, err
	}
	for _, c := range commands {
		if _, err := state.Apply(c); err != nil {
			return nil, err
		}
	}
	return state.View(), nil
}

func (n *Node) inspectTopics(view *metadata.View, result *Inspection) {
	live := liveGroups(view)
	for _, t := range view.All() {
		for i, p := range t.Partitions {
			if _, exists := n.state.Group(seglog.GroupID(p.Group)); !exists {
				if slices.Contains(p.Replicas, n.NodeID()) {
					result.Warnings = append(result.Warnings, fmt.Sprintf("%s/%d is not made yet: a start makes it", t.Name, i))
				}
				continue
			}
			result.Groups = append(result.Groups, n.inspectPartition(t, int32(i)))
		}
	}
	slices.SortStableFunc(result.Groups[1:], func(a, b GroupInspection) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	for _, g := range n.state.Groups() {
		switch known, _ := n.state.Group(g); {
		case !known.Live || live[g]:
		case view.GroupDeleted(uint64(g)):
			result.Groups = append(result.Groups, GroupInspection{
				Group: g, Dir: relativeGroupDir(g), Deleted: true, Unfinished: []string{"delete"},
			})
		default:
			result.Warnings = append(result.Warnings, relativeGroupDir(g)+" belongs to no topic, and to none that was deleted: a start leaves it as it is")
		}
	}
}

// within is the directory of a group, within the data directory.
func relativeGroupDir(g seglog.GroupID) string { return filepath.Join(groupsName, groupName(g)) }

func (n *Node) inspectPartition(t *metadata.Topic, partition int32) GroupInspection {
	result := n.inspectGroup(n.partitionConfig(t, partition))
	result.Topic, result.TopicID, result.Partition, result.Replicas = t.Name, t.ID, partition, len(t.Partitions[partition].Replicas)
	return result
}

func (n *Node) inspectGroup(cfg raftlog.Config) GroupInspection {
	found := raftlog.Inspect(cfg)
	result := GroupInspection{Group: cfg.Identity.Group, Dir: relativeGroupDir(cfg.Identity.Group)}
	result.Opens, result.OpenError = found.Err == nil, errorText(found.Err)
	result.Findings, result.TornBytes = found.Log.Findings, found.Log.TornBytes
	result.Salvageable, result.Loss, result.LogStart = found.Salvageable, found.Loss, found.LogStart
	result.Segments, result.Snapshots = len(found.Log.Segments), len(found.Snapshots)
	result.Next = max(found.LogStart, found.Log.NextOffset)
	for _, s := range found.Log.Segments {
		result.Bytes += s.Bytes
	}
	if limit := found.Log.LogStartLimit; found.Salvageable && limit > found.Loss.Kept().First {
		result.Warnings = append(result.Warnings, fmt.Sprintf(
			"an entry that moved the log start is unreadable: deleted records before offset %d may be served again", limit))
	}
	if found.PendingIntent != "" {
		result.Unfinished = []string{found.PendingIntent}
	}
	for _, b := range found.Snapshots {
		if b.Err != nil {
			result.Warnings = append(result.Warnings, b.Err.Error())
		}
	}
	for _, name := range found.Log.InvalidIndexes {
		result.Warnings = append(result.Warnings, name+" is missing or does not agree with its segment: it is made anew")
	}
	return result
}
