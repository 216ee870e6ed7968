package mirror_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/mirror"
)

// grant is something that a copier copies, and that an operator can take back.
type grant struct {
	named       string // in its difference
	give, clear func(*site)
}

func aclGrant(rule, named string) grant {
	return grant{named: named, give: func(s *site) { s.createACLs(rule) }, clear: func(s *site) { s.deleteACL(rule) }}
}

func quotaGrant(clientID string) grant {
	alter := func(s *site, op kadm.AlterClientQuotaOp) {
		entry := kadm.AlterClientQuotaEntry{Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &clientID}}, Ops: []kadm.AlterClientQuotaOp{op}}
		altered, err := s.Admin.AlterClientQuotas(s.t.Context(), []kadm.AlterClientQuotaEntry{entry})
		s.must(err)
		s.must(altered[0].Err)
	}
	return grant{
		named: clientID,
		give:  func(s *site) { alter(s, kadm.AlterClientQuotaOp{Key: "producer_byte_rate", Value: 1e6}) },
		clear: func(s *site) { alter(s, kadm.AlterClientQuotaOp{Key: "producer_byte_rate", Remove: true}) },
	}
}

func groupGrant(group string) grant {
	return grant{
		named: group,
		give:  func(s *site) { s.configureGroup(group, "share.auto.offset.reset=earliest") },
		clear: func(s *site) { s.configureGroup(group, "share.auto.offset.reset") },
	}
}

// A standby may have each of these as its own, so only their origin makes them differences.
var revocable = []grant{
	aclGrant("allow spy describe topic pay", "User:spy"),
	aclGrant("allow dismissed alter cluster", "User:dismissed"),
	aclGrant("allow worker read topic future", "topic future"),
	aclGrant("allow worker read group unused", "group unused"),
	quotaGrant("batch-job"),
	groupGrant("planned-queue"),
}

var ownOfStandby = []grant{aclGrant("allow monitor describe cluster", ""), quotaGrant("local"), groupGrant("local")}

func TestPlannedPromotionKeepsNothingThatWasRevokedAfterTheLastCheckpoint(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		promotion := w.config(source, standby, asAdminUser)
		c := w.startCaughtUp(source, standby, asCopierUser, copyingACLs)
		for _, g := range revocable {
			g.give(source)
		}
		for _, g := range ownOfStandby {
			g.give(standby)
		}
		c.wantStored(standby)

		for _, g := range revocable {
			c.stop()
			g.clear(source)
			w.wantPromotionFails(promotion, standby, "only the destination has", g.named)

			// A new copier has not seen it on the source either, and must not take it for the standby's own.
			c = w.startCopier(source, standby, asCopierUser, copyingACLs)
			c.wantStored(standby, g.named)
			w.wantPromotionFails(promotion, standby, "only the destination has", g.named)

			g.clear(standby)
			c.wantStored(standby)
		}

		c.stop()
		w.wantPromotionSucceeds(promotion)
	})
}

// Its own mirrors have no checkpoints yet, as at the first copy, but those of the other copier count.
func TestSecondCopierDoesNotTakeARevokedACLForTheStandbysOwn(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		source.createACLs("allow dismissed alter cluster")
		first := w.startCopier(source, standby, asCopierUser, copyingACLs, selecting("pay", ""))
		first.wantStored(standby)
		first.stop()

		source.deleteACL("allow dismissed alter cluster")
		source.createTopic("other", 1)
		w.startCaughtUp(source, standby, asCopierUser, copyingACLs, selecting("other", ""))

		w.wantPromotionFails(w.config(source, standby, asAdminUser), standby, "only the destination has", "User:dismissed")
	})
}

// A copier that keeps running deletes what is revoked, and the promotion waits for that.
func TestPlannedPromotionWaitsForARevocationJustBeforeIt(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSecuredPair()
		source.createACLs("allow spy describe topic pay")
		slow := func(cfg *mirror.Config) { cfg.Interval = 10 * interval }
		w.startCopier(source, standby, asCopierUser, copyingACLs, slow).wantStored(standby)

		source.deleteACL("allow spy describe topic pay")
		w.wantPromotionSucceeds(w.config(source, standby, asAdminUser, slow))

		left, err := standby.Admin.DescribeACLs(t.Context(), standby.aclsOf("allow spy describe topic pay"))
		if err != nil || len(left[0].Described) > 0 {
			t.Errorf("after the promotion, the standby has %+v (error %v), want no such ACL", left, err)
		}
	})
}

// The checkpoints cannot list so many ACLs of the standby's own.
func TestPlannedPromotionWarnsIfItCannotTellRevokedRights(t *testing.T) {
	for own, wantWarning := range map[int]bool{0: false, 201: true} {
		t.Run(fmt.Sprint(own, " own ACLs"), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startSecuredPair()
				for i := range own {
					standby.createACLs(fmt.Sprintf("allow monitor describe topic local-%d", i))
				}
				w.startCopier(source, standby, asCopierUser, copyingACLs).wantStored(standby)

				report, err := w.promote(w.config(source, standby, asAdminUser), mirror.Promotion{})
				w.must(err)
				if strings.Contains(fmt.Sprint(report.Warnings), "may still be in force") != wantWarning {
					t.Errorf("warnings = %q, want one about revoked rights: %t", report.Warnings, wantWarning)
				}
			})
		})
	}
}

func TestGoingBackRevivesNothingThatWasRevoked(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		prod, standby := w.startSecuredPair()
		for _, g := range revocable {
			g.give(prod)
		}
		c := w.startCopier(prod, standby, asCopierUser, copyingACLs)
		c.wantStored(standby)
		w.wantPromotionSucceeds(w.config(prod, standby, asAdminUser))
		c.stop()

		var named []string
		for _, g := range revocable {
			g.clear(standby)
			named = append(named, g.named)
		}

		prod.deleteTopic("pay")
		standby.createACLs(documentedOnSource...)
		prod.createACLs(documentedOnDestination...)
		w.startCopier(standby, prod, asCopierUser, copyingACLs).wantStored(prod, named...)

		back := w.config(standby, prod, asAdminUser)
		for _, g := range revocable {
			w.wantPromotionFails(back, prod, "only the destination has")
			g.clear(prod)
		}
		w.wantPromotionSucceeds(back)
	})
}
