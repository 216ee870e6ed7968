// Package access copies ACLs and quotas from a mirror's source, for `oncemq mirror run --acls`.
//
// Nothing in a cluster says where an ACL or a quota came from, and the copier has no stored state.
// So these rules apply:
//
//  1. What the source has is created on the destination, if OnceMQ accepts it.
//  2. An ACL or quota is deleted only if this process has seen it on the source, and the same
//     cluster no longer has it. An empty list of ACLs deletes nothing, because a broker also returns
//     one if its authorizer is off.
//  3. All else that only the destination has is kept and reported. It is the destination's own, or
//     it was revoked while no copier ran, and only an operator can tell which.
//  4. The copier never changes its own ACLs and quotas, and makes no change for all users that
//     could lock it out. A super user needs no such care. A default quota only slows it down, so that
//     is copied and reported.
//  5. A denial of Write for all users is reported and not copied, because a cut-over has one.
//
// A stale list from a lagging broker is corrected by the next pass.
package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

const (
	// changesMax limits the ACLs or quota entities of one request.
	changesMax = 250
	// loggedMax limits the log lines of one pass with the same message.
	loggedMax = 100
)

// Copier copies ACLs and quotas. Only Differences is safe for concurrent use.
type Copier struct {
	source, destination *adminclient.Client
	log                 *slog.Logger

	cluster     string                // the source's ID
	seenACLs    map[adminapi.ACL]bool // those that the source has had
	seenQuotas  map[quotaKey]bool
	reported    map[note]bool // by the last pass
	differences atomic.Int64
}

// note is a log line about something that a pass leaves as it is.
type note struct{ message, item string }

// The messages of notes.
const (
	noteExtra     = "the source does not have this ACL or quota; delete it here if it was revoked"
	noteRejected  = "OnceMQ cannot take this ACL or quota of the source"
	noteCutOver   = "not copying a denial of all writes; create it here yourself unless it is that of a cut-over"
	noteOwn       = "not copying an ACL or quota of the copier itself"
	noteThrottled = "a default quota of the source limits the copier; give its user a quota of its own here"
	noteSource    = "copying no ACLs"
	noteMode      = "the destination does not enforce ACLs; see `oncemq acl mode`"
)

// NewCopier returns a copier. The destination's client needs adminclient.Options.
func NewCopier(source, destination *adminclient.Client, log *slog.Logger) *Copier {
	return &Copier{source: source, destination: destination, log: log}
}

// Differences returns how many ACLs and quotas differed after the last pass, apart from the copier's
// own. The log names them.
func (c *Copier) Differences() int64 { return c.differences.Load() }

// Copy makes one pass. It changes nothing if nameTaken is set, so that a source which returns after
// a promotion cannot overwrite the destination's ACLs.
func (c *Copier) Copy(ctx context.Context, nameTaken bool) error {
	if nameTaken {
		return nil
	}

	if err := c.checkCluster(ctx); err != nil {
		return err
	}
	mode, err := adminclient.ReadAnyNode(ctx, c.destination, adminapi.DescribeACLMode, struct{}{})
	if err != nil {
		return fmt.Errorf("destination: get the ACL mode: %w", adminclient.Simplify(err))
	}
	self := mode.Principal
	if mode.SuperUser || mode.Mode == "off" {
		self = ""
	}

	aclNotes, aclErr := c.copyACLs(ctx, self)
	quotaNotes, quotaErr := c.copyQuotas(ctx, mode.Principal)
	if err := cmp.Or(aclErr, quotaErr); err != nil {
		return err
	}

	notes := slices.Concat(aclNotes, quotaNotes)
	if mode.Mode != "enforce" {
		notes = append(notes, note{noteMode, "mode " + mode.Mode})
	}
	c.report(ctx, notes)
	return nil
}

// checkCluster forgets what an earlier cluster at the source's address had.
func (c *Copier) checkCluster(ctx context.Context) error {
	metadata, err := request[*kmsg.MetadataResponse](ctx, c.source, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}})
	if err != nil {
		return fmt.Errorf("source: get the cluster ID: %w", err)
	}

	var cluster string
	if metadata.ClusterID != nil {
		cluster = *metadata.ClusterID
	}
	if c.seenACLs == nil || cluster != c.cluster {
		c.cluster = cluster
		c.seenACLs = make(map[adminapi.ACL]bool)
		c.seenQuotas = make(map[quotaKey]bool)
	}
	return nil
}

// report logs the notes that the last pass did not have.
func (c *Copier) report(ctx context.Context, notes []note) {
	current := make(map[note]bool, len(notes))
	logged := make(map[string]int)
	var differences int64
	for _, n := range notes {
		if n.message == noteExtra || n.message == noteRejected || n.message == noteCutOver {
			differences++
		}
		if !c.reported[n] {
			logged[n.message]++
			if logged[n.message] > loggedMax {
				continue // the next pass logs it
			}
			level := slog.LevelWarn
			if n.message == noteOwn { // the copier usually has other rights on each side
				level = slog.LevelInfo
			}
			c.log.Log(ctx, level, n.message, "item", n.item)
		}
		current[n] = true
	}
	c.reported = current
	c.differences.Store(differences)
}

// request sends a request to any node, within the client's timeout.
func request[Response kmsg.Response](ctx context.Context, c *adminclient.Client, req kmsg.Request) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()
	return adminclient.Request[Response](ctx, c.Kafka, req)
}

// ListACLs returns the ACLs of a cluster. enabled is false if it has no authorizer.
func ListACLs(ctx context.Context, c *adminclient.Client) (acls []adminapi.ACL, enabled bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()

	acls, err = adminclient.Hedged(ctx, func(ctx context.Context) ([]adminapi.ACL, error) {
		return adminclient.ListACLs(ctx, c.Kafka, nil)
	})
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil, false, nil
	}
	return acls, err == nil, err
}
