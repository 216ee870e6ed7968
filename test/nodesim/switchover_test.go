//go:build integration

package nodesim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// This file has the mishaps of a planned promotion in a takeover.

const (
	acknowledgedOnOldCluster rule = "the old cluster has acknowledged a payment that the new one lacks"
	promotedIncomplete       rule = "a planned promotion has succeeded although the clusters differ"
)

// forgetProducers starts a producer for each topic with payments, which the operator does not stop. The
// returned function stops them. After a promotion it requires all their payments on the standby, before
// a resend can hide a loss.
func (k *takeover) forgetProducers() (finish func(promoted bool)) {
	source, producers := k.source, &probes{}
	acknowledged := make([][]int64, len(k.originals))

	// All have the same pace. One fast producer would keep a promotion waiting for a quiet source, and so
	// hide that it misses the slow ones.
	pace := pick(source.d, 100*time.Millisecond, time.Second, 5*time.Second)
	for i, t := range k.originals {
		w := &writer{drillTopic: t, partition: source.d.Int32N(t.partitions())}
		producers.repeat(source.d, pace, func(rng) bool {
			if o := w.attempt(); o.ok() {
				acknowledged[i] = append(acknowledged[i], o.value)
			}
			return true
		})
	}

	return func(promoted bool) {
		pause(10 * time.Second)
		producers.stop()
		if !promoted {
			return
		}

		s := k.standby
		for i, t := range k.originals {
			stored := s.countValues(k.mirrorOf(t))
			s.counts["takeover: payments of forgotten producers"] += len(acknowledged[i])
			for _, value := range acknowledged[i] {
				if stored[value] == 0 {
					s.violate(acknowledgedOnOldCluster, "%s lacks %d", t.topic.name, value)
					return
				}
			}
		}
	}
}

// interruptPromotion leaves the mirrors sealed, as a command does that is killed. While no copier runs,
// the source gets a new topic and revokes an ACL. No promotion may succeed until both are dealt with.
func (k *takeover) interruptPromotion() {
	s, source := k.standby, k.source
	for _, d := range []*drill{s, source} {
		d.insist("turn ACLs on", func() error {
			_, err := operate(d, d.anyMember(), adminapi.SetACLMode, adminapi.ACLModeArguments{Mode: string(acl.Audit)})
			return err
		})
	}
	source.changeACL(true)
	s.standby.stopCopiers()
	s.standby.withACLs = true
	k.restartCopiers()

	s.note("a promotion is interrupted")
	s.standby.stopCopiers()
	s.sealMirrors()

	late := source.create("bookings.late", topicSpec{retention: forever, extraAge: rarely, replicas: source.anyPlacement(1)})
	source.judgeAtTheEnd(late)
	k.requireRefusal(late.topic.name)

	source.changeACL(false)
	k.restartCopiers()
	k.requireRefusal(revokedPrincipal)
	s.changeACL(false)
}

// restartCopiers starts the stopped copiers, and waits for a checkpoint of each.
func (k *takeover) restartCopiers() {
	k.startCopiers()
	k.standby.awaitCheckpoint(k.mirrorOf(k.originals[0]))
	k.standby.awaitCheckpoint(k.mirrorOf(k.bookings))
}

func (s *drill) sealMirrors() {
	s.insist("seal the mirrors", func() error {
		mirrors, err := operate(s, s.anyMember(), adminapi.DescribeMirrors, adminapi.DescribeMirrorsArguments{})
		if err != nil {
			return err
		}

		change := adminapi.MirrorChange{State: adminapi.MirrorSealed}
		for _, m := range mirrors {
			change.Topics = append(change.Topics, m.ID)
		}
		_, err = operate(s, s.anyMember(), adminapi.SetMirrorState, change)
		return err
	})
}

// requireRefusal repeats a planned promotion until it fails for a reason that has the given name.
func (k *takeover) requireRefusal(name string) {
	s := k.standby
	s.insist("a promotion names "+name, func() error {
		cfg, kill := s.standby.newProcess(commandHost, s.standby.promoted)
		defer kill()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()

		_, err := mirror.Promote(ctx, cfg, mirror.Promotion{})
		switch {
		case err == nil:
			s.violate(promotedIncomplete, "it has overlooked %s", name)
		case !errors.Is(err, mirror.ErrNotReady) || !strings.Contains(err.Error(), name):
			return err
		}
		s.counts["takeover: planned promotions refused for a difference"]++
		return nil
	})
}

const revokedPrincipal = "User:dismissed"

// changeACL creates or deletes an ACL that only allows to describe, as a standby may have of its own.
func (s *drill) changeACL(create bool) {
	a := kmsg.CreateACLsRequestCreation{
		ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: "*", ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal: revokedPrincipal, Host: "*", Operation: kmsg.ACLOperationDescribe, PermissionType: kmsg.ACLPermissionTypeAllow,
	}
	var req kmsg.Request = &kmsg.CreateACLsRequest{Version: 3, Creations: []kmsg.CreateACLsRequestCreation{a}}
	if !create {
		req = &kmsg.DeleteACLsRequest{Version: 3, Filters: []kmsg.DeleteACLsRequestFilter{{
			ResourceType: a.ResourceType, ResourcePatternType: a.ResourcePatternType,
			Principal: &a.Principal, Operation: a.Operation, PermissionType: a.PermissionType,
		}}}
	}

	s.eventually(fmt.Sprintf("the ACL of %s exists: %v", revokedPrincipal, create), func() bool {
		switch resp, _ := s.roundtrip(s.anyMember(), req); r := resp.(type) {
		case *kmsg.CreateACLsResponse:
			return r.Results[0].ErrorCode == 0
		case *kmsg.DeleteACLsResponse:
			return r.Results[0].ErrorCode == 0
		}
		return false
	})
}
