package request

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
)

// recentMessageBytesMax limits the reason of a failed login, which may quote a certificate.
const recentMessageBytesMax = 512

// recentFailures is what adminapi.DescribeDenials lists. Each kind has a table of its own, so that
// neither strangers who fail to log in nor open consoles displace the denials of applications.
type recentFailures struct {
	denials, probes, logins audit.Recent[attempt]
}

// attempt identifies the repetitions of a failure.
type attempt struct {
	who              acl.Client
	listener, action string
	need             need
	// reason is empty if the ACLs have decided. Their reason is found when the attempt is listed.
	reason           adminapi.DenialReason
	auditOnly, probe bool
}

func newAttempt(s *Session, action string, reason adminapi.DenialReason) attempt {
	return attempt{who: s.Client(), listener: s.Listener.Name, action: action, reason: reason}
}

// rememberDenial adds a denial to the recent ones. A request adds just enough to exceed its client's
// limit, so that the list is reported as truncated.
func (g *Guard) rememberDenial(n *need) {
	g.remembered++
	if g.remembered > audit.RecentPerClientMax+1 {
		return
	}
	// No ACL has a longer name, so the ACLs treat this part as they do the whole. The copy also
	// keeps the name from escaping, as in recordDenial.
	name := strings.Clone(n.resource.Name[:min(len(n.resource.Name), acl.TextBytesMax+1)])
	a := newAttempt(g.access.Session, g.access.Action, "")
	a.need = need{n.op, acl.Resource{Type: n.resource.Type, Name: name}, n.orCluster, n.orAnyTopic}
	a.auditOnly, a.probe = g.mode() == acl.Audit, a.isProbe()
	table := &g.env.recent.denials
	if a.probe {
		table = &g.env.recent.probes
	}
	table.Add(g.env.Now(), string(a.who.Principal), a, "")
}

// isProbe reports whether an attempt is of a kind that clients make for optional details. Commands
// look up the coordinators' topics and the moving replicas, and do without them. The console polls
// the cluster's status, and describes whatever it lists. Only its lookup of a topic by name is the
// first step of something that its user has asked for.
func (a *attempt) isProbe() bool {
	switch r := a.need.resource; {
	case a.need.op != acl.Describe && a.need.op != acl.DescribeConfigs:
		return false
	case r == acl.Topic(r.Name) && metadata.IsCoordinatorTopic(r.Name),
		a.action == kmsg.ListPartitionReassignments.Name():
		return true
	}
	// A scraper that is denied /metrics is no probe. Only such actions do not name an API.
	return a.listener == HTTPListener && a.action != kmsg.Metadata.Name() && !strings.HasPrefix(a.action, "HTTP ")
}

// UnsupportedMechanism stands in logs for a SASL mechanism that the listener does not have.
const UnsupportedMechanism = "unsupported"

// RememberFailedLogin adds a failed login to the recent denials. claimed may be empty. People type
// passwords in place of user names, so it is kept only if a user or an ACL has that name. reason
// must contain no secret.
func (e *Env) RememberFailedLogin(s *Session, claimed security.Principal, mechanism, reason string) {
	view := e.Node.Topics()
	if claimed == security.Anonymous || !view.ACLs().Names(claimed) && view.Users().ByName(strings.TrimPrefix(string(claimed), security.UserPrefix)) == nil {
		claimed = ""
	}
	if mechanism == UnsupportedMechanism {
		mechanism = "an unsupported mechanism" // it is shown in a sentence
	}
	a := attempt{who: acl.Client{Principal: claimed, Address: s.Address}, listener: s.Listener.Name, action: mechanism, reason: adminapi.ReasonLoginFailed}
	e.recent.logins.Add(e.Now(), security.Network(s.Address).String(), a, loglimit.Shorten(reason, recentMessageBytesMax))
}

// RecentDenials returns the selected denials and failed logins of this node, in no particular order.
// truncated is as in adminapi.Denials.
func (e *Env) RecentDenials(selected adminapi.DenialsArguments) (list []adminapi.Denial, truncated bool) {
	tables := []*audit.Recent[attempt]{&e.recent.denials, &e.recent.logins}
	if selected.Probes || selected.Principal != "" {
		tables = append(tables, &e.recent.probes)
	}
	for _, table := range tables {
		entries, dropped := table.List(e.Now())
		truncated = truncated || dropped
		for _, r := range entries {
			if selected.Principal != "" && selected.Principal != string(r.Key.who.Principal) {
				continue
			}
			d := adminapi.Denial{
				Attempt: r.Key.describe(), Count: r.Count, First: r.First.UnixMilli(), Last: r.Last.UnixMilli(),
				Reason: r.Key.reason, Explanation: r.Message,
			}
			if d.Reason == "" {
				e.explain(&r.Key, &d)
			}
			list = append(list, d)
		}
	}
	return list, truncated
}

// describe returns the attempt with texts that are short enough for a list of them all.
func (a *attempt) describe() adminapi.Attempt {
	principal := strings.ToValidUTF8(loglimit.Shorten(string(a.who.Principal), acl.TextBytesMax), "\uFFFD")
	name := loglimit.Text(a.need.resource.Name)
	described := adminapi.Attempt{
		Principal: principal, Listener: a.listener, Action: a.action, AuditOnly: a.auditOnly, Probe: a.probe,
		Operation: kmsg.ACLOperation(a.need.op), Type: kmsg.ACLResourceType(a.need.resource.Type), Name: name,
		Inexact: principal != string(a.who.Principal) || name != a.need.resource.Name,
	}
	if a.who.Address.IsValid() {
		described.Address = a.who.Address.String()
	}
	return described
}

// explain fills in why the ACLs deny an attempt now. It asks the code that decides requests.
func (e *Env) explain(a *attempt, d *adminapi.Denial) {
	session := &Session{Principal: a.who.Principal, Groups: a.who.Groups, Address: a.who.Address}
	g := Guard{env: e, View: e.Node.Topics(), access: Access{Session: session}}
	n := &a.need
	switch {
	case g.met(n):
		d.Reason, d.Explanation = adminapi.ReasonAllowedNow, "the ACLs allow this now"
		return
	case n.op == SuperUsersOnly || g.isConflictTopic(n.resource):
		d.Reason, d.Explanation = adminapi.ReasonSuperUserOnly, "only a super user may do this"
		return
	}
	why := g.View.ACLs().Explain(a.who, n.op, n.resource)
	for _, denying := range why.Denying {
		d.DenyACLs = append(d.DenyACLs, adminapi.ACL{
			Principal: string(denying.Principal), Permission: kmsg.ACLPermissionTypeDeny, Operation: kmsg.ACLOperation(denying.Operation), Host: denying.Host,
			ACLResource: adminapi.ACLResource{Type: kmsg.ACLResourceType(denying.Type), Pattern: kmsg.ACLResourcePatternType(denying.Pattern), Name: denying.Name},
		})
	}
	d.NeedsAllow = !why.Granted
	if n.op == acl.Describe { // a client's first request, which a read or a write would follow
		further := func(denying acl.ACL) bool { return !slices.Contains(why.Denying, denying) }
		for _, op := range []acl.Operation{acl.Read, acl.Write} {
			if slices.ContainsFunc(g.View.ACLs().Explain(a.who, op, n.resource).Denying, further) {
				d.AlsoDenied = append(d.AlsoDenied, kmsg.ACLOperation(op))
			}
		}
	}
	if len(why.Denying) > 0 {
		d.Reason, d.Explanation = adminapi.ReasonDenyACL, "a DENY ACL matches, which overrides every ALLOW"
		return
	}
	d.Reason, d.Explanation = adminapi.ReasonNoAllowACL, "no ACL for this principal and address allows "+n.op.String()+" on the resource"
	if n.orCluster != 0 {
		d.Explanation += ", or " + n.orCluster.String() + " on the cluster"
	} else if n.orAnyTopic != 0 {
		d.Explanation += ", or " + n.orAnyTopic.String() + " on any topic"
	}
}
