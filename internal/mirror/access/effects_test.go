package access

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// parseRules reads a list of ACLs such as "allow app read topic pay*, deny * write topic * 10.0.0.1".
// A name that ends in * is a prefix, and the cluster has none.
func parseRules(t *testing.T, text string) (acls []adminapi.ACL) {
	for rule := range strings.SplitSeq(text, ",") {
		words := strings.Fields(rule)
		if len(words) == 0 {
			continue
		}
		if len(words) == 4 {
			words = append(words, "kafka-cluster")
		}
		words = append(words, "*")

		a := adminapi.ACL{Principal: "User:" + words[1], Host: words[5]}
		a.Name, a.Pattern = words[4], kmsg.ACLResourcePatternTypeLiteral
		if prefix, cut := strings.CutSuffix(a.Name, "*"); cut && prefix != "" {
			a.Name, a.Pattern = prefix, kmsg.ACLResourcePatternTypePrefixed
		}
		for _, err := range []error{
			a.Permission.UnmarshalText([]byte(words[0])), a.Operation.UnmarshalText([]byte(words[2])), a.Type.UnmarshalText([]byte(words[3])), CheckACL(a),
		} {
			if err != nil {
				t.Fatalf("rule %q: %v", rule, err)
			}
		}
		acls = append(acls, a)
	}
	return acls
}

// effectsOf is for a copier of the topics pay and refunds, and the group billing. Its user is "me".
func effectsOf(t *testing.T, source, destination string, kind sourceRights, mode string) *effects {
	kind.acls = parseRules(t, source)
	kind.hasAuthorizer = true
	return newEffects(Subject{Topics: []string{"pay", "refunds"}, Groups: []string{"billing"}},
		kind,
		destinationRights{acls: parseRules(t, destination), copier: "User:me", mode: adminapi.ACLMode{Mode: mode, SuperUsers: []string{"User:root"}}})
}

func TestACLsDifferOnlyIfAnApplicationWouldNotice(t *testing.T) {
	const (
		app     = "allow app read topic pay,"
		cutOver = "deny * write topic *,"
		reader  = "allow reader read topic *, allow reader describe group *,"
		granted = "allow app write topic pay, allow app read topic ref*, allow app read group billing,"
	)

	for _, c := range []struct {
		name                string
		both, source, extra string
		permissive, audit   bool
		sourceMode          acl.Mode // "" for Kafka
		want                []string
	}{
		{name: "equal", both: app},
		{name: "behind", source: app + "allow app write topic pay", want: []string{`allow User:app READ on topic pay" (and 1 other ACL) is not copied`}},
		{name: "revoked", both: app, extra: "allow app write topic pay", want: []string{
			"oncemq acl delete User:app --permission allow --operation write --host '*' --topic pay"}},
		{name: "revoked prefix", both: app, extra: "allow old all topic ref*", want: []string{"User:old"}},
		{name: "revoked group", both: app, extra: "allow old read group *", want: []string{"User:old"}},
		{name: "revoked from all", both: app, extra: "allow * read topic pay", want: []string{"User:*"}},
		{name: "last ACL revoked", extra: app, want: []string{"User:app"}},
		{name: "narrowed to a host", both: "allow app read topic pay 10.0.0.1", extra: app, want: []string{"User:app"}},
		{name: "source allows it anyway", both: "allow * read topic p*", extra: app + "allow app read topic pay 10.0.0.1"},
		{name: "other resources", extra: "allow old all topic pa, allow old all topic pays*, allow test read group test"},
		{name: "monitoring", extra: "allow monitor describe topic *, allow monitor describeconfigs group *, allow monitor describe cluster"},
		{name: "copier", source: "allow me read topic *", extra: "allow me all topic *"},
		{name: "operator", extra: "allow ops all cluster, allow ops all topic *, allow root all group *"},
		{name: "all users are no operator", extra: "allow * alter cluster, allow * read topic pay", want: []string{"ALTER on", "on topic pay"}},

		{name: "revoked denial", both: app, extra: "deny app read topic *", want: []string{"deny User:app"}},
		{name: "denial without effect", both: app, extra: "deny app write topic pay, deny old all topic *"},
		{name: "cut-over", both: app, source: cutOver},
		{name: "earlier cut-over", both: app, extra: cutOver, want: []string{"denies all writes"}},
		{name: "earlier and current cut-over", both: app + cutOver, want: []string{"denies all writes"}},
		{name: "earlier and current cut-over of one topic", both: "deny * write topic pay", want: []string{"denies all writes to topic pay,"}},
		{name: "earlier cut-over of a prefix", extra: "deny * write topic ref*", want: []string{"denies all writes to topic refunds,"}},
		{name: "cut-over of another topic", extra: "deny * write topic other"},

		{name: "denial of an allowed host", both: "allow app read topic pay 10.0.0.1", extra: "deny app read topic pay", want: []string{"deny User:app"}},
		{name: "denial around an allowed host", both: "allow * read topic pay 10.0.0.1", extra: "deny app read topic pay 10.0.0.0/8", want: []string{"deny User:app"}},
		{name: "denial within an allowed range", both: "allow app read topic pay 10.0.0.0/8", extra: "deny app read topic pay 10.1.0.0/16", want: []string{"deny User:app"}},
		{name: "denial of other hosts", both: "allow app read topic pay 10.0.0.1", extra: "deny app read topic pay 10.1.0.0/16, deny app read topic pay 10.0.0.2"},

		{name: "revoked on the cluster", both: app, extra: "allow app create cluster, allow old alterconfigs cluster", want: []string{"CREATE", "ALTER_CONFIGS"}},
		{name: "denial on the cluster", both: "allow app create cluster", extra: "deny app all cluster, deny old all cluster", want: []string{"deny User:app"}},
		{name: "revoked transactional ID", both: app, extra: "allow app write transactionalid tx", want: []string{"User:app"}},
		{name: "transactional IDs narrowed", both: "allow app write transactionalid tx",
			extra: "allow app write transactionalid tx*, allow app all transactionalid *", want: []string{"WRITE", "ALL"}},
		{name: "transactional IDs allowed anyway", both: "allow app write transactionalid t*", extra: "allow app write transactionalid tx*"},
		{name: "denial of transactional IDs", both: "allow app write transactionalid tx-1",
			extra: "deny app write transactionalid tx*, deny app write transactionalid other", want: []string{"deny User:app"}},

		{name: "both enforce", sourceMode: acl.Enforce, both: app},
		{name: "only the source enforces", sourceMode: acl.Enforce, audit: true, both: app, want: []string{"ACL mode is audit"}},
		{name: "both audit", sourceMode: acl.Audit, audit: true, both: app},
		{name: "audit mode after Kafka", audit: true, both: app},
		{name: "only the destination enforces", sourceMode: acl.Audit, both: reader + app, want: []string{"topic refunds needs no ACL", "group billing needs no ACL"}},

		{name: "open source", permissive: true, want: []string{"topic pay (and 1 other topic) needs no ACL", "group billing needs no ACL"}},
		{name: "closed by wildcards", permissive: true, both: reader},
		{name: "groups closed by a wildcard", permissive: true, both: "allow reader describe group *", want: []string{"topic pay (and 1 other topic) needs no ACL"}},
		{name: "revoked behind wildcards", permissive: true, both: reader, extra: app, want: []string{"User:app"}},
		{name: "closed before the cut-over", permissive: true, both: reader + "allow monitor describe topic *", source: cutOver},
		{name: "open cluster and transactional IDs", permissive: true, extra: granted + "allow app create cluster, allow app write transactionalid tx*"},
		{name: "partly open source", permissive: true, both: app + "allow app read group b*", want: []string{"topic refunds needs no ACL"}},
		{name: "open source, audit mode", permissive: true, audit: true},
		{name: "open source, rights granted", permissive: true, extra: granted},
		{name: "open source, cut-over", permissive: true, both: "allow reader read topic *", source: cutOver, extra: granted},
		{name: "open source, cut-over of one topic", permissive: true, both: "allow reader read topic pay, allow reader describeconfigs topic pay",
			source: "deny * write topic pay", extra: granted},
		{name: "open source, cut-over without rights", permissive: true, both: "allow reader read topic pay", source: "deny * write topic pay",
			want: []string{"topic pay (and 1 other topic) needs no ACL", "group billing"}},
		{name: "revoked on a partly open source", permissive: true, both: app, extra: granted, want: []string{"WRITE on topic pay"}},
	} {
		mode := "enforce"
		if c.audit {
			mode = "audit"
		}
		comparer := NewComparer(nil, nil, slog.New(slog.DiscardHandler))
		comparer.seenACLs = make(map[adminapi.ACL]bool)
		e := effectsOf(t, c.both+","+c.source, c.both+","+c.extra, sourceRights{allowsEveryone: c.permissive, mode: c.sourceMode}, mode)
		found, _ := comparer.compareACLs(e, comparer.planACLs(e))

		matches := len(found) == len(c.want)
		for i := 0; matches && i < len(found); i++ {
			matches = strings.Contains(found[i].Text, c.want[i])
		}
		if !matches {
			t.Errorf("%s: differences = %v, want %q", c.name, found, c.want)
		}
	}
}

func TestPendingChangeSaysWhetherTheACLIsMissingOrRevoked(t *testing.T) {
	p := planACLs(parseACLs("+new"), parseACLs("+old"), setOf(parseACLs("+old")), "")
	const want = `the source's ACL "allow User:new READ on topic t" is not copied yet; ` +
		`the ACL "allow User:old READ on topic t" is revoked on the source, but not deleted yet`
	if got := p.describe(); got != want {
		t.Errorf("description = %s, want %s", got, want)
	}
}

func TestExtraQuotaDiffersOnlyForAnApplication(t *testing.T) {
	var extra []quotaKey
	for _, user := range []quota.Part{{Name: "app"}, {Name: "ops"}, {Name: "local"}, {Default: true}} {
		extra = append(extra, quotaKey{quota.Entity{User: user}, quota.ProducedBytes})
	}

	e := effectsOf(t, "allow app read topic pay, allow ops read topic pay", "allow ops alter cluster", sourceRights{}, "enforce")
	if found := e.ofExtraQuotas(extra); len(found) != 1 || !strings.Contains(fmt.Sprint(found), "user=app") {
		t.Errorf("differences = %v, want one for the user app", found)
	}
}
