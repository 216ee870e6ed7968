package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// quietTime is how long the source must get no record after the seal. Without it, a promotion could fit
// between two records of a producer that the operator has forgotten, if the source cannot hand over.
const quietTime = 2 * time.Second

// sealPlanned waits until the mirrors are sealed and equal to the source.
func (p *promoter) sealPlanned(ctx context.Context) ([]*topic, Report, error) {
	var reason error
	first := true
	for {
		s, err := p.clusters.survey(ctx, p.cfg, p.cfg.Selection.Topic, nil)
		var topics []*topic
		var report Report
		if err == nil {
			topics, report, err = p.trySealing(ctx, s, first)
			first = false
		}

		switch {
		case err == nil || errors.Is(err, ErrNoMirrors):
			return topics, report, err
		case ctx.Err() != nil && !is[stillSealed](err):
			return nil, Report{}, fmt.Errorf("%w: %w", ErrNotReady, cmp.Or(reason, err))
		case ctx.Err() != nil || isObstacle(err) || is[misconfigured](err) || clientsecurity.Denied(err):
			return nil, Report{}, fmt.Errorf("%w: %w", ErrNotReady, err)
		}

		if p.Waiting != nil && (reason == nil || reason.Error() != err.Error()) {
			p.Waiting(err.Error())
		}
		reason = err
		if !delay.Sleep(ctx, min(p.cfg.Interval, time.Second)) {
			return nil, Report{}, fmt.Errorf("%w: %w", ErrNotReady, reason)
		}
	}
}

// stillSealed is an error after which the mirrors accept no writer.
type stillSealed struct{ error }

func (e stillSealed) Error() string {
	return e.error.Error() + "; the mirrors may still be sealed, so promote them again"
}

func (e stillSealed) Unwrap() error { return e.error }

// trySealing seals the mirrors of a survey if they are equal to the source both before and after.
func (p *promoter) trySealing(ctx context.Context, s *survey, first bool) ([]*topic, Report, error) {
	mirrors := slices.DeleteFunc(slices.Clone(s.topics), func(t *topic) bool { return t.mirror == nil })
	if len(mirrors) == 0 {
		return nil, Report{}, errNoMirrorsOf(s)
	}
	p.resumed = allSealed(mirrors) && (first || p.resumed)

	if err := p.checkHandover(ctx, s); err != nil {
		return nil, Report{}, err
	}

	// A sealed mirror accepts no copier, so it is sealed only once nothing is left to copy.
	if !p.resumed {
		if err := p.dropPromoted(ctx, s); err != nil {
			return nil, Report{}, err
		}
		if _, err := p.compare(ctx, s); err != nil {
			if is[onlyProducing](err) {
				err = cmp.Or(p.handOver(ctx, s, mirrors), err)
			}
			sealed := slices.DeleteFunc(mirrors, func(t *topic) bool { return !t.sealed() })
			return nil, Report{}, p.unseal(ctx, sealed, err)
		}
	}

	// The source may have changed before the seal, so it is compared after it.
	var report Report
	s, err := p.seal(ctx, s, mirrors)
	if err == nil {
		report, err = p.compareSealed(ctx, s)
	}

	switch {
	case err == nil:
		return s.topics, report, nil
	case p.resumed && !is[unequal](err) && !isObstacle(err):
		return nil, Report{}, stillSealed{err}
	}
	return nil, Report{}, p.unseal(ctx, mirrors, err)
}

func errNoMirrorsOf(s *survey) error {
	return fmt.Errorf("%w that copies the source, whose cluster ID is %q", ErrNoMirrors, s.source.cluster)
}

// seal stops all writes to the mirrors and, if possible, to their originals. It returns a new survey.
func (p *promoter) seal(ctx context.Context, before *survey, mirrors []*topic) (*survey, error) {
	// The handover must follow the seal, even if it was made before. See cancel.go.
	if err := p.setState(ctx, mirrors, adminapi.MirrorSealed); err != nil {
		return nil, err
	}
	if err := p.handOver(ctx, before, mirrors); err != nil {
		return nil, err
	}
	if !delay.Sleep(ctx, quietTime) {
		return nil, ctx.Err()
	}

	s, err := p.clusters.survey(ctx, p.cfg, p.cfg.Selection.Topic, before)
	if err != nil {
		return nil, err
	}
	if err := p.dropPromoted(ctx, s); err != nil {
		return nil, err
	}
	return s, p.confirmHandover(ctx, s)
}

// dropPromoted removes the topics from a survey that an earlier command has promoted and handed over.
// They may be in use already. One whose original is still writable may lack records, and so stays as an
// obstacle. For a source without handovers, only a resumed promotion removes them.
func (p *promoter) dropPromoted(ctx context.Context, s *survey) error {
	promoted, err := p.promotedTopics(ctx, s)
	if err != nil || len(promoted) == 0 {
		return err
	}
	handovers, err := p.selectedHandovers(ctx)
	if err != nil {
		return err
	}

	handedOver := make(map[string]bool)
	for _, h := range handovers {
		handedOver[h.Topic] = h.Cluster == s.destinationID
	}

	s.topics = slices.DeleteFunc(s.topics, func(t *topic) bool {
		return promoted[t.name] && (handedOver[t.name] || p.resumed && p.handover == sourceCannotHandOver)
	})
	return nil
}

// promotedTopics returns the names of the survey's topics whose mirrors the destination has promoted.
func (p *promoter) promotedTopics(ctx context.Context, s *survey) (map[string]bool, error) {
	if !slices.ContainsFunc(s.topics, func(t *topic) bool { return t.taken }) {
		return nil, nil
	}

	promotions, err := p.destination.KnownPromotions(ctx)
	promoted := make(map[string]bool)
	for _, t := range s.topics {
		from, original := promotions[t.name], s.source.topics[t.name]
		if from != nil && from.SourceClusterID == s.source.cluster && from.SourceTopicID == adminclient.FormatTopicID(original.id) {
			promoted[t.name] = true
		}
	}
	return promoted, p.destination.failed("list the promoted topics of", err)
}

// unseal lets the copier go on, even if ctx has ended, and returns the cause.
func (p *promoter) unseal(ctx context.Context, mirrors []*topic, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.cfg.Timeout)
	defer cancel()

	p.resumed = false
	if err := p.setState(ctx, mirrors, adminapi.MirrorCopying); err != nil && !clientsecurity.Denied(err) {
		p.cfg.Logger.Warn("failed to unseal mirrors", "error", err)
		return stillSealed{cause}
	}
	return cause
}

// compareSealed compares the sealed mirrors with the source for the last time.
func (p *promoter) compareSealed(ctx context.Context, s *survey) (Report, error) {
	accepted, err := p.compare(ctx, s)
	if err != nil {
		return Report{}, err
	}
	if len(s.topics) == 0 || !allSealed(s.topics) {
		return Report{}, unequalf("the mirrors have changed since they were sealed")
	}

	state := inspection{topics: s.topics}
	state.readOffsets(ctx, p.destination, p.cfg.Selection)
	state.readTopics(ctx, p.destination)
	if state.logs.err != nil {
		return Report{}, state.logs.err
	}
	report := p.report(state)
	if p.handover == sourceCannotHandOver {
		report.warn(writableWarning)
	}
	if lacksOwnRights(s, state.stored) {
		report.warn(revokedWarning)
	}
	report.addAccepted(state, accepted)
	if err := p.warnOfRepeats(ctx, state, &report); err != nil {
		return Report{}, err
	}
	return report, nil
}
