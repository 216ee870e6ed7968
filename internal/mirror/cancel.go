package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// This file gives up a planned promotion.
//
// A topic must not become writable on both clusters, even if a promotion runs at the same time. That
// seals a mirror, then renews the handover of its original, and then compares the two. A cancellation
// reads the handover, then makes sure that the mirror is not sealed, and then ends the handover unless it
// was renewed. So either the promotion finds its mirror unsealed, or the cancellation fails, or it ends
// before the renewal.

// ErrPromoted means that Cancel has changed nothing, because another cluster may be using a topic.
var ErrPromoted = errors.New("two clusters would accept writes")

// Cancellation is what Cancel has changed.
type Cancellation struct {
	// Writable has the source's topics that are no longer read-only.
	Writable []string `json:"writable"`
	// Unsealed has the mirrors that accept the copier again.
	Unsealed []string `json:"unsealed"`
}

// cancellationPlan is what there is to undo.
type cancellationPlan struct {
	handovers []adminapi.Handover
	sealed    []*topic
	// refusal is why another selected topic must stay read-only, or nil.
	refusal error
}

func (c cancellationPlan) result() Cancellation {
	result := Cancellation{Writable: []string{}, Unsealed: []string{}}
	for _, h := range c.handovers {
		result.Writable = append(result.Writable, h.Topic)
	}
	for _, t := range c.sealed {
		result.Unsealed = append(result.Unsealed, t.name)
	}
	return result
}

// Cancel gives up a planned promotion that was interrupted. It unseals the selected mirrors, and makes
// their originals writable again. It can be repeated after any failure.
func Cancel(ctx context.Context, cfg Config) (_ Cancellation, err error) {
	p := &promoter{cfg: cfg.withDefaults()}
	if p.clusters, err = openClusters(p.cfg, readerClientID); err != nil {
		return Cancellation{}, err
	}
	defer p.close()

	plan, s, err := p.planCancellation(ctx)
	if err == nil {
		err = p.checkCancellation(ctx, plan, s)
	}
	if err != nil {
		return Cancellation{}, err
	}
	return plan.result(), p.cancel(ctx, plan)
}

// checkCancellation returns an error unless every selected topic will be written only on the source.
// A selection without mirrors is an error, because a success would hide a typo or swapped clusters.
func (p *promoter) checkCancellation(ctx context.Context, plan cancellationPlan, s *survey) error {
	// A source without handovers cannot tell which topics were promoted.
	promoted, err := p.promotedTopics(ctx, s)
	if err := cmp.Or(plan.refusal, err); err != nil {
		return err
	}

	var mirrors []string
	for _, t := range s.topics {
		if promoted[t.name] {
			return fmt.Errorf("%w: the mirror of topic %s was promoted", ErrPromoted, t.name)
		}
		if t.mirror != nil && t.mirror.Source.Cluster == s.source.cluster {
			mirrors = append(mirrors, t.name)
		}
	}

	if len(mirrors) == 0 {
		return errNoMirrorsOf(s)
	}
	return p.checkSelected(mirrors, "mirror of the source")
}

// checkSelected returns an error if an item in the list of topics matches none of the names.
func (p *promoter) checkSelected(names []string, kind string) error {
	if unmatched := p.cfg.Selection.UnmatchedTopics(names); len(unmatched) > 0 {
		return fmt.Errorf("%q in --topics matches no %s", unmatched[0], kind)
	}
	return nil
}

// CancelByForce makes the source's selected topics writable without asking the destination, which may
// have promoted them. It first calls confirm unless there are none, and returns its error.
func CancelByForce(ctx context.Context, cfg Config, confirm func([]adminapi.Handover) error) (_ Cancellation, err error) {
	p := &promoter{cfg: cfg.withDefaults()}
	if p.source, err = openCluster(p.cfg, sourceRole, p.cfg.Source, readerClientID); err != nil {
		return Cancellation{}, err
	}
	defer p.source.Kafka.Close()

	source, err := p.source.metadata(ctx)
	if err == nil {
		err = p.checkSelected(slices.Collect(maps.Keys(source.topics)), "topic of the source")
	}
	if err != nil {
		return Cancellation{}, err
	}

	var plan cancellationPlan
	if plan.handovers, err = p.selectedHandovers(ctx); err == nil && len(plan.handovers) > 0 {
		err = confirm(plan.handovers)
	}
	if err != nil {
		return Cancellation{}, err
	}
	return plan.result(), p.cancel(ctx, plan)
}

func (p *promoter) selectedHandovers(ctx context.Context) ([]adminapi.Handover, error) {
	handovers, err := p.source.Handovers(ctx, "")
	handovers = slices.DeleteFunc(handovers, func(h adminapi.Handover) bool { return !p.cfg.Selection.Topic(h.Topic) })
	return handovers, p.source.failed("list the handovers of", ignore(err, adminclient.ErrNoHandovers))
}

func (p *promoter) planCancellation(ctx context.Context) (plan cancellationPlan, _ *survey, _ error) {
	// The handovers must be read before the mirrors.
	handovers, err := p.selectedHandovers(ctx)
	if err != nil {
		return plan, nil, err
	}
	s, err := p.clusters.survey(ctx, p.cfg, p.cfg.Selection.Topic, nil)
	if err != nil {
		return plan, nil, err
	}

	for _, t := range s.topics {
		if t.sealed() && t.mirror.Source.Cluster == s.source.cluster {
			plan.sealed = append(plan.sealed, t)
		}
	}

	for _, h := range handovers {
		switch m := s.mirrorOf(h.Topic); {
		case h.Cluster != s.destinationID:
			plan.refusal = fmt.Errorf("%w: topic %s was handed over to cluster %s, but the destination is cluster %s",
				ErrPromoted, h.Topic, h.Cluster, s.destinationID)
		case m == nil || m.Source.Topic != h.ID:
			plan.refusal = fmt.Errorf("%w: the mirror of topic %s was promoted, or deleted", ErrPromoted, h.Topic)
		default:
			plan.handovers = append(plan.handovers, h)
		}
	}
	return plan, s, nil
}

// cancel unseals first, because that fails for a mirror that has been promoted meanwhile.
func (p *promoter) cancel(ctx context.Context, plan cancellationPlan) error {
	if err := p.setState(ctx, plan.sealed, adminapi.MirrorCopying); err != nil {
		return err
	}

	for page := range slices.Chunk(plan.handovers, adminapi.HandoverItemsMax) {
		if _, err := call(ctx, p.source, adminapi.CancelHandovers, page); err != nil {
			return p.source.failed("make the topics writable on", err)
		}
	}
	return nil
}
