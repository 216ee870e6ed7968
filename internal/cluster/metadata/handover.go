package metadata

import (
	"fmt"
	"strconv"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Hidden settings make a topic read-only that a planned promotion has handed over to another cluster.
// They need Version6, because every node must obey them.
const (
	handoverClusterNote  = "handover:cluster"  // the ID of the destination
	handoverTimeNote     = "handover:time"     // in Unix milliseconds
	handoverRevisionNote = "handover:revision" // the settings revision of the latest HandoverChange
)

// HandedOverTo returns the ID of the cluster that the topic is handed over to, or "".
func (t *Topic) HandedOverTo() string { return t.Settings[handoverClusterNote] }

// Handover describes the topic's handover, if it has one.
func (t *Topic) Handover() (_ adminapi.Handover, handedOver bool) {
	h := adminapi.Handover{Topic: t.Name, ID: t.ID, Cluster: t.HandedOverTo()}

	// HandoverChange has written the values, so those that are present parse.
	h.Time, _ = strconv.ParseInt(t.Settings[handoverTimeNote], 10, 64)
	h.Revision, _ = strconv.ParseUint(t.Settings[handoverRevisionNote], 10, 64)
	return h, h.Cluster != ""
}

// CheckHandover returns an error that wraps ErrMirror if the topic is handed over.
func (t *Topic) CheckHandover() error {
	if to := t.HandedOverTo(); to != "" {
		return fmt.Errorf("%w: topic %q is read-only here, because it was handed over to cluster %s", ErrMirror, t.Name, to)
	}
	return nil
}

// HandoverChange returns the change that hands the topic over to a cluster, or gives its handover a
// new revision. now is in Unix milliseconds.
func (t *Topic) HandoverChange(cluster string, now int64) Change {
	change := Change{If: t.handoverCondition(), Set: Settings{
		handoverClusterNote:  cluster,
		handoverRevisionNote: strconv.FormatUint(t.SettingsRevision+1, 10),
	}}
	if t.HandedOverTo() == "" {
		change.Set[handoverTimeNote] = strconv.FormatInt(now, 10)
	}
	return change
}

// CancelHandoverChange returns the change that ends the topic's current handover, and no later one.
func (t *Topic) CancelHandoverChange() Change {
	return Change{If: t.handoverCondition(), Unset: []string{handoverClusterNote, handoverTimeNote, handoverRevisionNote}}
}

func (t *Topic) handoverCondition() Settings {
	return Settings{handoverRevisionNote: t.Settings[handoverRevisionNote]}
}
