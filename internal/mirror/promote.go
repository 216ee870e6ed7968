package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// The errors that Promote wraps.
var (
	// ErrNoMirrors is also the result of repeating a promotion that has succeeded.
	ErrNoMirrors = errors.New("no mirror is selected")
	// ErrNotReady means that a planned promotion has promoted nothing.
	ErrNotReady = errors.New("not ready for promotion")
)

// Promotion says how to promote.
type Promotion struct {
	// Force promotes without the source.
	Force bool
	// Confirm, if not nil, is called by a forced promotion before anything changes. Promote returns
	// its error.
	Confirm func(Report) error
	// Waiting, if not nil, is called by a planned promotion whenever its reason to wait changes.
	Waiting func(reason string)
}

// promoter runs one promotion.
type promoter struct {
	Promotion
	clusters // without a source if the promotion is forced
	cfg      Config
	resumed  bool // the mirrors were all sealed at the start, and still are
}

// Promote makes the selected mirrors ordinary topics. It can be repeated after any failure.
//
// A planned promotion needs a running Copier. It waits until nothing is left to copy or ctx ends,
// and fails at once for what waiting cannot fix.
func Promote(ctx context.Context, cfg Config, how Promotion) (_ Report, err error) {
	p := &promoter{Promotion: how, cfg: cfg.withDefaults()}
	if how.Force {
		if p.destination, err = openCluster(p.cfg, "destination", cfg.Destination, readerClientID); err != nil {
			return Report{}, err
		}
		defer p.destination.Kafka.Close()
		return p.run(ctx, p.sealForced)
	}

	if p.clusters, err = openClusters(p.cfg, readerClientID); err != nil {
		return Report{}, err
	}
	defer p.close()
	return p.run(ctx, p.sealPlanned)
}

// run promotes the mirrors that seal has sealed.
func (p *promoter) run(ctx context.Context, seal func(context.Context) ([]*topic, Report, error)) (Report, error) {
	topics, report, err := seal(ctx)
	if errors.Is(err, ErrNoMirrors) {
		// The previous promotion may have ended just before this step.
		return Report{}, errors.Join(err, p.deleteCheckpoints(ctx))
	}
	if err != nil {
		return Report{}, err
	}

	if err := p.setState(ctx, topics, adminapi.MirrorPromoted); err != nil {
		return Report{}, fmt.Errorf("%w; some mirrors may still be sealed, so promote them again", err)
	}

	if err := p.deleteCheckpoints(ctx); err != nil {
		report.warn("the checkpoints were not deleted, and expire like other offsets: %v", err)
	}
	return report, nil
}

func (p *promoter) sealForced(ctx context.Context) ([]*topic, Report, error) {
	topics, err := p.selectedMirrors(ctx)
	if err != nil {
		return nil, Report{}, err
	}
	if len(topics) == 0 {
		return nil, Report{}, ErrNoMirrors
	}
	p.resumed = allSealed(topics)

	report, err := p.report(ctx, topics)
	if err == nil && p.Confirm != nil {
		err = p.Confirm(report)
	}
	if err != nil {
		return nil, Report{}, err
	}

	err = p.setState(ctx, topics, adminapi.MirrorSealed)
	if err == nil {
		topics, report, err = p.reportSealed(ctx)
	}
	if err != nil {
		return nil, Report{}, fmt.Errorf("%w; some mirrors may be sealed, so promote them again", err)
	}
	return topics, report, nil
}

// reportSealed describes the mirrors again, since a copier may have changed them before the seal.
func (p *promoter) reportSealed(ctx context.Context) ([]*topic, Report, error) {
	topics, err := p.selectedMirrors(ctx)
	if err != nil {
		return nil, Report{}, err
	}
	sealed := slices.DeleteFunc(slices.Clone(topics), func(t *topic) bool { return !t.sealed() })
	if len(sealed) == 0 {
		return nil, Report{}, errors.New("another command has changed the mirrors")
	}

	report, err := p.report(ctx, sealed)
	for _, t := range topics {
		if !t.sealed() {
			report.warn("mirror %s was created or unsealed during the promotion, and is still a mirror", t.name)
		}
	}
	return sealed, report, err
}

func (p *promoter) selectedMirrors(ctx context.Context) (topics []*topic, _ error) {
	if _, err := p.destination.metadata(ctx); err != nil {
		return nil, err
	}

	mirrors, err := p.destination.mirrors(ctx)
	for _, m := range mirrors {
		if p.cfg.Selection.Topic(m.Topic) {
			topics = append(topics, &topic{name: m.Topic, mirror: &m})
		}
	}
	return topics, err
}

func allSealed(topics []*topic) bool {
	return !slices.ContainsFunc(topics, func(t *topic) bool { return !t.sealed() })
}

func (p *promoter) setState(ctx context.Context, topics []*topic, state adminapi.MirrorState) error {
	for page := range slices.Chunk(topics, adminapi.MirrorChangeTopicsMax) {
		change := adminapi.MirrorChange{State: state}
		for _, t := range page {
			change.Topics = append(change.Topics, t.mirror.ID)
		}
		if _, err := call(ctx, p.destination, adminapi.SetMirrorState, change); err != nil {
			return p.destination.failed(fmt.Sprintf("set the mirrors' state to %s on", state), err)
		}
	}
	return nil
}

// deleteCheckpoints deletes those of the selected topics that are no mirrors.
func (p *promoter) deleteCheckpoints(ctx context.Context) error {
	stored, err := p.destination.checkpoints(ctx)
	if err != nil {
		return err
	}

	// The mirrors come second, so that a new one keeps its checkpoints.
	topics, err := p.selectedMirrors(ctx)
	if err != nil {
		return err
	}
	mirrors := &survey{topics: topics}

	var promoted []topicPartition
	for at := range stored {
		if p.cfg.Selection.Topic(at.Topic) && mirrors.mirrorOf(at.Topic) == nil {
			promoted = append(promoted, at)
		}
	}
	return p.destination.deleteOffsets(ctx, adminapi.CheckpointGroup, promoted)
}
