package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

const (
	// inspectionTimeout limits a request for the report of a forced promotion. That goes on without
	// what a paused node does not tell.
	inspectionTimeout = 5 * time.Second
	// coordinatorWait is how long the coordinators are asked again. The resend depends on the
	// checkpoints, and a coordinator may be failing over.
	coordinatorWait = 15 * time.Second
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
	if f.quick, err = f.openQuick(); err != nil {
		return Report{}, err
	}
	defer func() { f.quick.Kafka.Close() }()

	return p.run(ctx, f.seal)
}

func (f *forcedPromoter) openQuick() (*cluster, error) {
	impatient := f.cfg
	impatient.Timeout = min(f.cfg.Timeout, inspectionTimeout)
	return openCluster(impatient, destinationRole, f.cfg.Destination, adminapi.CopierClientID)
}

// inspect reads what it can about some mirrors.
func (f *forcedPromoter) inspect(ctx context.Context, topics []*topic) inspection {
	state := inspection{topics: topics}
	mayPass := func(err error) bool { return err != nil && !clientsecurity.Denied(err) }

	patience, cancel := context.WithTimeout(ctx, coordinatorWait)
	defer cancel()

	for {
		// This finds a node that responds. The reads below report it if there is none.
		_, _ = f.quick.metadata(ctx, partitionsOfTopics(topics[:1])...)
		state.readOffsets(ctx, f.quick, f.cfg.Selection)
		if state.storedErr == nil {
			f.stored = state.stored
		}
		if !mayPass(state.storedErr) && !mayPass(state.groupsErr) || !delay.Sleep(patience, adminclient.RetryInterval) {
			break
		}

		// A client keeps waiting for a coordinator that is paused, so the next attempt has a new one.
		if fresh, err := f.openQuick(); err == nil {
			f.quick.Kafka.Close()
			f.quick = fresh
		}
	}

	if f.stored != nil {
		state.stored, state.storedErr = f.stored, nil
	}

	var reads sync.WaitGroup
	reads.Go(func() { state.removed = f.quick.removed(ctx, partitionsOfTopics(topics)) })
	state.readTopics(ctx, f.quick)
	state.readKeys(ctx, f.quick)
	reads.Wait()
	return state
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

	report.listAsAhead(report.Rewinds, "It could not be rewound: if it writes to those topics, reset it to before the oldest checkpoint.")
	report.Rewinds = rewound
	return topics, report, nil
}

// plan describes the selected mirrors, and what the promotion would do to their groups.
func (f *forcedPromoter) plan(ctx context.Context, s *survey) Report {
	state := f.inspect(ctx, s.topics)
	report := f.report(state)
	for _, text := range f.cfg.Selection.UnmatchedTopics(state.names()) {
		report.warn("%q in --topics matches no mirror", text)
	}

	report.planRewinds(state, s.others)
	if f.KeepOffsets {
		report.listAsAhead(report.Rewinds, "Its offsets are kept.")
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
