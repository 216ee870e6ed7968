package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/mirror/difference"
)

// This file decides for a planned promotion whether the mirrors are equal to their source.

// unequal is something that the source still does, or that a copier has yet to copy.
type unequal struct{ error }

func (u unequal) Unwrap() error { return u.error }

func unequalf(format string, args ...any) error { return unequal{fmt.Errorf(format, args...)} }

// stillProducing means that a copier keeps up with a producer that the operator has not stopped.
type stillProducing struct{ error }

func (s stillProducing) Unwrap() error { return s.error }

// onlyProducing means that every reason to wait is stillProducing, so a handover ends the wait.
type onlyProducing struct{ error }

func (o onlyProducing) Unwrap() error { return o.error }

// compare returns an error unless the source is idle and a checkpoint would find nothing to copy, and
// otherwise the differences that the operator accepts. It reads in the order of a checkpoint, and
// prefers an obstacle to a reason to wait.
func (p *promoter) compare(ctx context.Context, s *survey) (accepted []difference.Difference, _ error) {
	reasons := compareTopics(s)
	if i := slices.IndexFunc(reasons, isObstacle); i >= 0 {
		return nil, reasons[i]
	}

	groups := p.readGroups(ctx, p.cfg.Selection, true)
	stored, storedErr := p.destination.checkpoints(ctx)
	upstream, upstreamErr := p.source.mirrorsByName(ctx, s)
	if names := slices.Sorted(maps.Keys(upstream)); len(names) > 0 {
		return nil, obstaclef("topic %s is itself a mirror on the source, and may lack records of its own source: promote it there first", names[0])
	}

	withACLs, copier := copierOfACLs(s, stored)
	compared := p.comparer.compare(ctx, subject{
		survey: s, groups: groups, stored: stored, storedErr: storedErr, forPromotion: true, withACLs: withACLs, copier: copier,
	})
	compared.differences = append(compared.differences, storedSettings(s, stored, compared.differences)...)
	accepted, remaining := p.judge(compared)

	ends, logReasons := p.compareLogs(ctx, s, stored, compared.losses)
	memberReasons, offsetReasons := p.compareOffsets(ctx, groups, ends)

	reasons = slices.Concat(memberReasons, reasons, []error{storedErr, upstreamErr}, logReasons, offsetReasons, remaining)
	if i := slices.IndexFunc(reasons, isObstacle); i >= 0 {
		return nil, reasons[i]
	}

	reasons = slices.DeleteFunc(reasons, func(reason error) bool { return reason == nil })
	if len(reasons) > 0 && !slices.ContainsFunc(reasons, func(reason error) bool { return !is[stillProducing](reason) }) {
		return nil, onlyProducing{reasons[0]}
	}
	return accepted, cmp.Or(reasons...)
}

// storedSettings returns the differences in settings that only the copier has found, because only it
// knows its overrides.
func storedSettings(s *survey, stored map[topicPartition]storedCheckpoint, known []difference.Difference) (found []difference.Difference) {
	seen := make(map[adminapi.Difference]bool)
	for _, d := range known {
		seen[d.Difference] = true
	}

	for _, at := range partitionsOfTopics(s.topics) {
		for _, d := range stored[at].Differences {
			if d.Kind == adminapi.SettingsDiffer && !seen[d] {
				seen[d] = true
				found = append(found, difference.Difference{Difference: d})
			}
		}
	}
	return found
}

// judge divides the result of a comparison into what the operator accepts, and reasons not to promote.
//
// A difference that only an operator can resolve is an obstacle once it has outlasted two
// intervals. The copier may know better: it deletes an ACL if it has seen the source lose it.
func (p *promoter) judge(c comparison) (accepted []difference.Difference, reasons []error) {
	now := p.cfg.Now()
	firstSeen := make(map[adminapi.Difference]time.Time)

	for _, d := range c.differences {
		firstSeen[d.Difference] = cmp.Or(p.firstSeen[d.Difference], now)
		switch {
		case slices.Contains(p.Accept, d.Kind):
			accepted = append(accepted, d)
		case d.Resolve == nil && now.Sub(firstSeen[d.Difference]) > 2*p.cfg.Interval:
			reasons = append(reasons, obstacle{DiffersError{d.Difference}})
		default:
			reasons = append(reasons, unequal{DiffersError{d.Difference}})
		}
	}
	p.firstSeen = firstSeen

	// An operator who accepts a known loss of records has not accepted an unknown one.
	optional := slices.DeleteFunc(slices.Clone(p.Accept), func(kind adminapi.DifferenceKind) bool { return kind == adminapi.RecordsDiffer })
	for _, kind := range optional {
		if err := c.errs[kind]; err != nil {
			accepted = append(accepted, difference.New(kind, "", "not compared: %v", err))
		}
	}
	return accepted, append(reasons, c.err(optional...))
}

func compareTopics(s *survey) (reasons []error) {
	for _, t := range s.topics {
		switch {
		case t.deleted:
		case t.err != nil:
			reasons = append(reasons, fmt.Errorf("topic %s: %w", t.name, t.err))
		case t.create != nil:
			reasons = append(reasons, unequalf("topic %s has no mirror yet", t.name))
		case t.outdated():
			reasons = append(reasons, unequalf("mirror %s lacks partitions of the source", t.name))
		}
	}
	return reasons
}

// compareLogs also returns the ends of the partitions that it could compare.
func (p *promoter) compareLogs(ctx context.Context, s *survey, stored map[topicPartition]storedCheckpoint, lost losses) (ends positions, reasons []error) {
	var checks []*check
	for _, t := range s.topics {
		if t.deleted {
			continue
		}
		for _, at := range t.partitions() {
			checks = append(checks, &check{
				at:        at,
				mirror:    t.mirror,
				compacted: t.mayBeCompacted,
				diverged:  batch.Offset(stored[at].Diverged),
			})
		}
	}

	p.check(ctx, checks, func(*check) {})
	stable := p.source.offsets(ctx, s.source, partitionsOf(checks), adminclient.LastStable)

	ends = make(positions, len(checks))
	for _, k := range checks {
		if k.sourceEnd >= 0 {
			ends[k.at] = adminclient.Result[position]{Value: position{offset: k.sourceEnd}}
			if _, known := p.firstEnds[k.at]; !known {
				p.firstEnds[k.at] = k.sourceEnd
			}
		}

		lastStable := stable[k.at].Value.offset
		var reason error
		switch err := cmp.Or(k.err, stable[k.at].Err); {
		case err != nil:
			reason = fmt.Errorf("%v: %w", k.at, err)
		case lastStable < k.sourceEnd:
			reason = unequalf("%v: a transaction is open on the source at offset %d", k.at, lastStable)
		case k.end < lastStable && stored[k.at].Fault != "":
			reason = unequalf("%v is behind the source; the copier reports: %s", k.at, stored[k.at].Fault)
		case k.end < lastStable:
			reason = unequalf("%v is behind the source: stop its producers, and keep a copier running", k.at)
		case k.start < lost.trimmed(k.at, k.sourceStart):
			reason = unequalf("%v: the source's log start offset is not copied yet", k.at)
		}

		// A copier that is down or far behind is no reason to make the source read-only yet. The last
		// stable offset is read later than the high watermark, and so can be above it.
		if is[unequal](reason) && k.end > p.firstEnds[k.at] && k.end < max(k.sourceEnd, lastStable) {
			reason = stillProducing{reason}
		}
		if reason != nil {
			reasons = append(reasons, reason)
		}
	}
	return ends, reasons
}

// compareOffsets returns the reasons that concern the groups' members, and those for their offsets.
func (p *promoter) compareOffsets(ctx context.Context, groups sourceGroups, ends positions) (members, offsets []error) {
	offsets = []error{groups.err, groups.destinationErr}
	uncommitted := maps.Clone(groups.listed)

	for _, g := range p.compareGroups(ctx, groups, ends) {
		delete(uncommitted, g.group)
		switch {
		case groups.onDestination.hasMembers(g.group) && g.err == nil && !p.resumed:
			members = append(members, errMembersOnDestination(g.group))
		case groups.listed.hasMembers(g.group) && len(g.wanted) > 0:
			members = append(members, errMembersOnSource(g.group))
		case g.locked: // a worker keeps its locks when it misses its heartbeats
			members = append(members, unequalf("share group %q has locked records on the source", g.group))
		case errors.Is(g.err, kerr.UnstableOffsetCommit):
			offsets = append(offsets, unequalf("group %q has offsets in an open transaction on the source", g.group))
		case g.err != nil:
			offsets = append(offsets, g.err)
		case len(g.changed()) > 0 || len(g.deleted()) > 0:
			offsets = append(offsets, g.notCopiedYet())
		}
	}
	return append(members, p.findNewConsumers(ctx, uncommitted, ends)), offsets
}

// findNewConsumers looks for members that read the partitions, in groups without offsets in them.
func (p *promoter) findNewConsumers(ctx context.Context, groups groupList, partitions positions) error {
	var active []adminclient.ListedGroup
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if groups.hasMembers(name) {
			active = append(active, groups[name])
		}
	}
	described := p.source.GroupMembers(ctx, adminclient.ByCoordinator(active))

	for _, g := range active {
		if err := ignore(described[g.Group].Err, adminclient.ErrNoGroup); err != nil {
			return p.source.failed(fmt.Sprintf("describe group %q on", g.Group), err)
		}

		reads := false
		for _, m := range described[g.Group].Value.Members {
			m.Assigned.Each(func(topic string, index int32) {
				reads = reads || partitions.Known(topicPartition{Topic: topic, Partition: index}) != nil
			})
		}
		if reads {
			return errMembersOnSource(g.Group)
		}
	}
	return nil
}

func errMembersOnSource(group string) error {
	return unequalf("group %q has members on the source", group)
}
