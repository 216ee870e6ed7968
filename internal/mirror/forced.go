package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

const (
	// inspectionTimeout limits a request for the report of a forced promotion. That goes on without
	// what a paused node does not tell.
	inspectionTimeout = 5 * time.Second
	// rewindsMax limits how often groups are rewound. A copier that still runs can undo that until the
	// mirrors are sealed.
	rewindsMax = 3
)

// forcedPromoter seals mirrors without asking their source.
type forcedPromoter struct {
	*promoter
	// quick is the destination with inspectionTimeout. It has the copier's client ID, because no other
	// may commit offsets in a mirror.
	quick *cluster
	// stored are the checkpoints that were last read. They stay true if a later read fails.
	stored map[topicPartition]storedCheckpoint
}

func (p *promoter) force(ctx context.Context) (_ Report, err error) {
	if p.destination, err = openCluster(p.cfg, destinationRole, p.cfg.Destination, readerClientID); err != nil {
		return Report{}, err
	}
	defer p.destination.Kafka.Close()

	f := &forcedPromoter{promoter: p}
	impatient := p.cfg
	impatient.Timeout = min(p.cfg.Timeout, inspectionTimeout)
	if f.quick, err = openCluster(impatient, destinationRole, p.cfg.Destination, adminapi.CopierClientID); err != nil {
		return Report{}, err
	}
	defer f.quick.Kafka.Close()

	return p.run(ctx, f.seal)
}

func (f *forcedPromoter) seal(ctx context.Context) ([]*topic, Report, error) {
	s, err := f.listMirrors(ctx)
	if err != nil {
		return nil, Report{}, err
	}
	if len(s.topics) == 0 {
		return nil, Report{}, ErrNoMirrors
	}
	f.resumed = allSealed(s.topics)

	topics := s.topics
	report := f.plan(ctx, s)
	if f.Confirm != nil {
		err = f.Confirm(report)
	}
	if err != nil {
		return nil, Report{}, err
	}

	var rewound []Rewind
	for range rewindsMax {
		done, err := f.rewind(ctx, topics, report.Rewinds)
		rewound = mergeRewinds(rewound, done)
		if err == nil {
			err = f.setState(ctx, topics, adminapi.MirrorSealed)
		}
		if err == nil {
			topics, report, err = f.planSealed(ctx)
		}
		if err != nil {
			return nil, Report{}, fmt.Errorf("%w; some mirrors may be sealed, so promote them again", err)
		}
		if len(report.Rewinds) == 0 {
			break
		}
	}

	report.listAsAhead(report.Rewinds, "it could not be rewound")
	report.Rewinds = rewound
	return topics, report, nil
}

// plan describes the selected mirrors, and what the promotion would do to their groups.
func (f *forcedPromoter) plan(ctx context.Context, s *survey) Report {
	state := f.inspect(ctx, f.quick, s.topics)
	if state.storedErr == nil {
		f.stored = state.stored
	} else if f.stored != nil {
		state.stored, state.storedErr = f.stored, nil
	}

	report := f.report(state)
	report.planRewinds(state, s.others)
	if f.KeepOffsets {
		report.listAsAhead(report.Rewinds, "its offsets are kept")
		report.Rewinds = nil
	}
	return report
}

// planSealed describes the mirrors again, since a copier may have changed them before the seal.
func (f *forcedPromoter) planSealed(ctx context.Context) ([]*topic, Report, error) {
	s, err := f.listMirrors(ctx)
	if err != nil {
		return nil, Report{}, err
	}

	unsealed := slices.DeleteFunc(slices.Clone(s.topics), (*topic).sealed)
	s.topics = slices.DeleteFunc(s.topics, func(t *topic) bool { return !t.sealed() })
	if len(s.topics) == 0 {
		return nil, Report{}, errors.New("another command has changed the mirrors")
	}

	report := f.plan(ctx, s)
	for _, t := range unsealed {
		report.warn("mirror %s was created or unsealed during the promotion, and is still a mirror", t.name)
	}
	return s.topics, report, nil
}
