package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The errors that Promote wraps.
var (
	// ErrNoMirrors is also the result of repeating a promotion that has succeeded.
	ErrNoMirrors = errors.New("no mirror is selected")
	// ErrNotReady means that a planned promotion has promoted nothing.
	ErrNotReady = errors.New("not ready for promotion")
)

// DiffersError is a difference that keeps a planned promotion from going on. It is wrapped together
// with ErrNotReady.
type DiffersError struct{ adminapi.Difference }

func (e DiffersError) Error() string { return e.String() }

// Promotion says how to promote.
type Promotion struct {
	// Force promotes without the source.
	Force bool
	// KeepOffsets makes a forced promotion list the groups that may be ahead of their output, and not
	// rewind them.
	KeepOffsets bool
	// Accept has the kinds of differences that a planned promotion only reports.
	Accept []adminapi.DifferenceKind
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

	// Only a planned promotion has these.
	comparer  *comparer
	firstSeen map[adminapi.Difference]time.Time
	handover  handoverStage
	// firstEnds has the source's high watermarks as the promotion first read them.
	firstEnds map[topicPartition]batch.Offset
}

// Promote makes the selected mirrors ordinary topics. It can be repeated after any failure.
//
// A planned promotion needs a running Copier. It waits until nothing is left to copy or ctx ends,
// and fails at once for what waiting cannot fix. If the source can hand its topics over, they are
// read-only there after a success.
func Promote(ctx context.Context, cfg Config, how Promotion) (_ Report, err error) {
	p := &promoter{Promotion: how, cfg: cfg.withDefaults()}
	if how.Force {
		return p.force(ctx)
	}

	if p.clusters, err = openClusters(p.cfg, readerClientID); err != nil {
		return Report{}, err
	}
	defer p.close()
	p.comparer = newComparer(p.clusters, p.cfg)
	p.firstEnds = make(map[topicPartition]batch.Offset)

	report, err := p.run(ctx, p.sealPlanned)
	if errors.Is(err, ErrNotReady) {
		err = p.giveUp(ctx, err)
	}
	return report, err
}

// run promotes the mirrors that seal has sealed.
func (p *promoter) run(ctx context.Context, seal func(context.Context) ([]*topic, Report, error)) (Report, error) {
	topics, report, err := seal(ctx)
	if errors.Is(err, ErrNoMirrors) {
		// The previous promotion may have ended just before this step.
		oldest, deleteErr := p.deleteCheckpoints(ctx)
		if oldest > 0 {
			err = fmt.Errorf("%w; the oldest checkpoint of the last promotion was %s", err, time.UnixMilli(oldest).UTC().Format(time.RFC3339))
		}
		return Report{}, errors.Join(err, deleteErr)
	}
	if err != nil {
		return Report{}, err
	}

	if err := p.promote(ctx, topics, &report); err != nil {
		return Report{}, fmt.Errorf("%w; some mirrors may still be sealed, so promote them again", err)
	}

	if report.unknownCheckpoints {
		report.warn("repeat this command once their coordinator responds, and it prints the oldest checkpoint")
		return report, nil
	}

	// The applications can start now, so the operator must not be kept waiting.
	ctx, cancel := context.WithTimeout(ctx, inspectionTimeout)
	defer cancel()
	if _, err := p.deleteCheckpoints(ctx); err != nil {
		report.warn("the checkpoints were not deleted, and expire like other offsets: %v", err)
	}
	return report, nil
}

// promote takes the last step, in which the topics remember their checkpoints, and whether their
// idempotency keys are complete.
func (p *promoter) promote(ctx context.Context, topics []*topic, report *Report) error {
	for page := range slices.Chunk(topics, adminapi.MirrorChangeTopicsMax) {
		change := changeOf(page, adminapi.MirrorPromoted)
		change.Promotion = &adminapi.MirrorPromotion{Forced: p.Force}
		for _, t := range page {
			change.Promotion.Checkpoints = append(change.Promotion.Checkpoints, report.checkpoints[t.name])
			change.Promotion.KeysComplete = append(change.Promotion.KeysComplete, report.keysComplete[t.name])
		}

		// A node rejects an argument that it does not know, and a failover cannot wait for an upgrade.
		_, err := call(ctx, p.destination, adminapi.SetMirrorState, change)
		if rejectedWith(err, kerr.InvalidRequest) {
			report.warn("a node of the destination is too old to let the topics remember whether their idempotency keys are complete")
			change.Promotion.KeysComplete = nil
			_, err = call(ctx, p.destination, adminapi.SetMirrorState, change)
		}
		if err != nil {
			return p.destination.failed("promote the mirrors on", err)
		}
	}
	return nil
}

// listMirrors returns all mirrors of the destination, as a survey without a source.
func (p *promoter) listMirrors(ctx context.Context) (*survey, error) {
	if _, err := p.destination.metadata(ctx); err != nil {
		return nil, err
	}

	s := new(survey)
	mirrors, err := p.destination.mirrors(ctx)
	for _, m := range mirrors {
		if t := (&topic{name: m.Topic, mirror: &m}); p.cfg.Selection.Topic(m.Topic) {
			s.topics = append(s.topics, t)
		} else {
			s.others = append(s.others, t)
		}
	}
	return s, err
}

func allSealed(topics []*topic) bool {
	return !slices.ContainsFunc(topics, func(t *topic) bool { return !t.sealed() })
}

func (p *promoter) setState(ctx context.Context, topics []*topic, state adminapi.MirrorState) error {
	for page := range slices.Chunk(topics, adminapi.MirrorChangeTopicsMax) {
		if _, err := call(ctx, p.destination, adminapi.SetMirrorState, changeOf(page, state)); err != nil {
			return p.destination.failed(fmt.Sprintf("set the mirrors' state to %s on", state), err)
		}
	}
	return nil
}

func changeOf(topics []*topic, state adminapi.MirrorState) adminapi.MirrorChange {
	change := adminapi.MirrorChange{State: state}
	for _, t := range topics {
		change.Topics = append(change.Topics, t.mirror.ID)
	}
	return change
}

// deleteCheckpoints deletes those of the selected topics that are no mirrors. It returns the oldest of
// their times, or 0.
func (p *promoter) deleteCheckpoints(ctx context.Context) (oldest int64, _ error) {
	stored, err := p.destination.checkpoints(ctx)
	if err != nil {
		return 0, err
	}

	// The mirrors come second, so that a new one keeps its checkpoints.
	mirrors, err := p.listMirrors(ctx)
	if err != nil {
		return 0, err
	}

	var promoted []topicPartition
	var times []int64
	for at, s := range stored {
		if p.cfg.Selection.Topic(at.Topic) && mirrors.mirrorOf(at.Topic) == nil {
			promoted = append(promoted, at)
			times = append(times, s.Time)
		}
	}
	if len(promoted) == 0 {
		return 0, nil
	}
	return slices.Min(times), p.destination.deleteOffsets(ctx, adminapi.CheckpointGroup, promoted)
}
