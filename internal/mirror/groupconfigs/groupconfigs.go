// Package groupconfigs compares the configs of consumer groups and share groups on a mirror's source
// and destination, and checks that the destination could write their dead letters.
//
//  1. What is set on a group is copied, with the owners of its dead-letter configs. So is a share group's
//     start, isolation level, delivery limit or delay, if it would inherit another one on the
//     destination. Its other inherited values are the brokers' settings.
//  2. A config is deleted only if the source knows it. So one that only OnceMQ has can be set before a
//     migration from Kafka.
//  3. A config that OnceMQ lacks is ignored. One that it rejects is a difference, and holds back
//     neither the group's other configs nor the checkpoint.
//  4. A missing right is a difference only for a share group. Without its configs a queue skips or
//     loses records, whereas those of a consumer group are only timeouts.
//  5. A group that only the destination knows keeps its configs. They are a difference if the source may
//     have deleted them, which package origin decides.
package groupconfigs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/mirror/origin"
)

// deniedRetry is how long a denied request is not repeated, unless a share group depends on it. A
// cluster counts and logs every denial, and a copier may lack these rights for good.
const deniedRetry = 10 * time.Minute

// Comparer compares the configs of groups. It is not safe for concurrent use, but the Resolve functions
// of one comparison are.
type Comparer struct {
	source, destination *adminclient.Client
	log                 *slog.Logger

	// seen has the groups whose configs have come from the source. A group without offsets is in none
	// of the source's lists once it has lost its last config.
	seen    map[string]bool
	denied  denials
	origins origin.Tracker

	mu       sync.Mutex
	rejected map[string]string // by group, why the destination has rejected its last change
}

// denials are the requests that have been denied since a time.
type denials struct {
	since                       time.Time
	groups                      map[string]bool // on either cluster
	sourceList, destinationList bool
}

// Subject says what is copied.
type Subject struct {
	// Groups are the source's groups whose configs are copied.
	Groups map[string]Group
	// TakesUnlisted reports whether to copy the configs of a group that the source does not list. Such a
	// group has configs, but no members or offsets yet.
	TakesUnlisted func(group string) bool
	// OnSource reports whether the source shows a topic, and Selected whether this copier mirrors it.
	OnSource, Selected func(topic string) bool
	// WithACLs means that another part of the comparison finds the rights that an owner lacks.
	WithACLs bool
	History  origin.History
	// Now is the time of the comparison.
	Now time.Time
}

func (s Subject) hasShareGroups() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.Groups)), func(g Group) bool { return g.Share })
}

// Group is a group of the source.
type Group struct {
	Share bool
	// Topics are the selected ones in which the group has offsets, in order.
	Topics []string
}

// NewComparer returns a comparer. The destination's client needs adminclient.Options, and to resolve a
// difference also adminapi.CopierClientID.
func NewComparer(source, destination *adminclient.Client, log *slog.Logger) *Comparer {
	return &Comparer{source: source, destination: destination, log: log}
}

// NextOwn is origin.Tracker.Next for the groups with configs.
func (c *Comparer) NextOwn(stored *origin.List) *origin.List { return c.origins.Next(stored) }

// Compare only reads. With an error, it returns the differences that it has found all the same.
func (c *Comparer) Compare(ctx context.Context, s Subject) ([]difference.Difference, error) {
	if c.denied.groups == nil || s.Now.Sub(c.denied.since).Abs() >= deniedRetry {
		c.denied = denials{since: s.Now, groups: make(map[string]bool)}
	}

	r, err := c.read(ctx, s)
	if err != nil {
		return nil, err
	}

	var found []difference.Difference
	if c.denied.sourceList && s.hasShareGroups() {
		found = append(found, differs("the configs of share groups that have not started yet cannot be listed: allow DescribeConfigs on the source's cluster"))
	}

	found = append(found, c.compareExtra(s, r)...)

	seen := make(map[string]bool)
	for name := range c.denied.groups {
		seen[name] = c.seen[name]
	}

	rejected := c.takeRejections()
	for _, name := range slices.Sorted(maps.Keys(r.wanted)) {
		wanted, current := r.wanted[name], r.current[name]
		seen[name] = len(wanted.Value.own) > 0 || c.seen[name] && (len(current.Value.own) > 0 || cmp.Or(wanted.Err, current.Err) != nil)

		ofGroup, groupErr := c.compareGroup(s, r, name, rejected[name])
		found = append(found, ofGroup...)
		err = cmp.Or(err, groupErr)
	}
	maps.DeleteFunc(seen, func(_ string, kept bool) bool { return !kept })
	c.seen = seen

	ofQueues, queueErr := c.compareQueues(ctx, s, r.wanted)
	return append(found, ofQueues...), cmp.Or(err, queueErr)
}

// compareExtra finds the groups that may have lost their last config on the source while no copier saw it.
func (c *Comparer) compareExtra(s Subject, r readings) (found []difference.Difference) {
	if r.onSource == nil || r.onDestination == nil {
		return nil
	}

	extra := make(map[string]bool)
	for name := range r.onDestination {
		if _, compared := r.wanted[name]; !compared && !r.onSource[name] {
			extra[name] = false
		}
	}

	// Whether a group counts can change, so the tracker follows all of them.
	for _, name := range slices.Sorted(maps.Keys(c.origins.Update(s.History, extra))) {
		if s.TakesUnlisted(name) {
			found = append(found, differs("only the destination has configs of group %q, which the source may have deleted: "+
				"set them on the source too, or delete them with `oncemq group alter`", name))
		}
	}
	return found
}

// readings are the configs of the groups that may have some on either cluster.
type readings struct {
	wanted, current         configsByGroup
	onSource, onDestination configured
}

func (c *Comparer) read(ctx context.Context, s Subject) (r readings, err error) {
	support, err := supportOf(ctx, c.source)
	if err == nil && support.lists && (!c.denied.sourceList || s.hasShareGroups()) {
		r.onSource, err = listConfigured(ctx, c.source)
		c.denied.sourceList = err == nil && r.onSource == nil
	}
	if err != nil {
		return r, fmt.Errorf("list the groups with configs on the source: %w", err)
	}

	names := slices.Collect(maps.Keys(s.Groups))
	for _, name := range slices.Concat(slices.Collect(maps.Keys(r.onSource)), slices.Collect(maps.Keys(c.seen))) {
		if s.TakesUnlisted(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	names = slices.DeleteFunc(slices.Compact(names), func(name string) bool { return c.denied.groups[name] && !s.Groups[name].Share })
	if !support.describes || len(names) == 0 && r.onSource == nil {
		return r, nil
	}

	// Most groups have no configs, and each description has a row for every setting.
	if r.onDestination, err = c.listOnDestination(ctx); err != nil {
		return r, fmt.Errorf("list the groups with configs on the destination: %w", err)
	}

	// Without the right to list them, the share groups are checked, and the groups whose configs have come
	// from the source.
	mayHaveOnDestination := func(group string) bool {
		return r.onDestination[group] || r.onDestination == nil && (s.Groups[group].Share || c.seen[group])
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		return !s.Groups[name].Share && !r.onSource.mayHave(name) && !mayHaveOnDestination(name)
	})

	// A group that has configs to copy is always described, because that also shows a missing right.
	r.wanted = describe(ctx, c.source, names)
	r.current = describe(ctx, c.destination, slices.DeleteFunc(names, func(name string) bool {
		return r.wanted[name].Err != nil || !s.Groups[name].Share && len(r.wanted[name].Value.own) == 0 && !mayHaveOnDestination(name)
	}))

	for name, wanted := range r.wanted {
		if clientsecurity.Denied(wanted.Err) || clientsecurity.Denied(r.current[name].Err) {
			c.denied.groups[name] = true
		}
		if s.Groups[name].Share {
			wanted.Value.adoptInherited(r.current[name].Value)
		}
	}
	return r, nil
}

// listOnDestination returns nil if the user lacks the right.
func (c *Comparer) listOnDestination(ctx context.Context) (configured, error) {
	if c.denied.destinationList {
		return nil, nil
	}

	listed, err := listConfigured(ctx, c.destination)
	c.denied.destinationList = err == nil && listed == nil
	return listed, err
}

// compareGroup is given the reason for which the destination has rejected the group's last change.
func (c *Comparer) compareGroup(s Subject, r readings, name, rejection string) (found []difference.Difference, _ error) {
	wanted, current := r.wanted[name], r.current[name]
	share := s.Groups[name].Share

	switch {
	case clientsecurity.Denied(wanted.Err) && share && r.onSource.mayHave(name):
		return append(found, differs("the configs of share group %q cannot be read: allow DescribeConfigs on that group on the source", name)), nil
	case clientsecurity.Denied(current.Err) && share && len(wanted.Value.own) > 0:
		return append(found, differs("the configs of share group %q cannot be copied: allow AlterConfigs on that group on the destination", name)), nil
	case clientsecurity.Denied(wanted.Err) || clientsecurity.Denied(current.Err):
		return nil, nil
	case wanted.Err != nil:
		return nil, fmt.Errorf("read the configs of group %q on the source: %w", name, adminclient.Simplify(wanted.Err))
	case current.Err != nil:
		return nil, fmt.Errorf("read the configs of group %q on the destination: %w", name, adminclient.Simplify(current.Err))
	}

	p := newPlan(wanted.Value, current.Value)
	for _, err := range p.invalid {
		found = append(found, differs("OnceMQ cannot take a config of group %q: %v", name, err))
	}
	if len(p.changes) == 0 {
		return found, nil
	}

	d := differs("group %q has other values of %s", name, strings.Join(p.names, ", "))
	if rejection != "" {
		c.setRejection(name, rejection)
		d.Text += ", and the destination rejects the source's: " + rejection
	}
	return append(found, d.ResolvedBy(func(ctx context.Context) error { return c.apply(ctx, name, p, rejection) })), nil
}

// apply copies as many of a group's configs as the destination accepts.
func (c *Comparer) apply(ctx context.Context, group string, p plan, earlier string) error {
	alter := func(ch change) error {
		ctx, cancel := context.WithTimeout(ctx, c.destination.Timeouts.Request)
		defer cancel()
		return c.destination.AlterGroupConfigs(ctx, group, ch.set, ch.reset, false)
	}

	// Two timeouts may be valid only together, so all changes are tried at once first.
	err := alter(merge(p.changes))
	if errors.Is(err, kerr.InvalidConfig) && len(p.changes) > 1 {
		err = nil
		for _, ch := range p.changes {
			err = cmp.Or(err, alter(ch))
		}
	}

	reason := rejectionOf(err)
	c.setRejection(group, reason)
	switch {
	case err == nil:
		c.log.Info("copied group configs", "group", group, "configs", p.names)
		return nil
	case reason == "":
		return fmt.Errorf("change the configs of group %q on the destination: %w", group, err)
	case reason != earlier:
		c.log.Warn("destination rejects group configs", "group", group, "error", reason)
	}
	return difference.ErrInProgress
}

// rejectionOf returns what to tell the operator if a change has failed for good, and otherwise "".
func rejectionOf(err error) string {
	switch {
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return "allow AlterConfigs on that group"
	case errors.Is(err, kerr.PolicyViolation), errors.Is(err, kerr.InvalidConfig):
		return err.Error()
	}
	return ""
}

func (c *Comparer) setRejection(group, reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rejected[group] = reason
}

// takeRejections also forgets them, so that those of groups which no longer differ are not kept.
func (c *Comparer) takeRejections() map[string]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	taken := c.rejected
	c.rejected = make(map[string]string)
	return taken
}

func differs(format string, args ...any) difference.Difference {
	return difference.New(adminapi.SettingsDiffer, "", format, args...)
}
