package broker_test

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	franzoauth "github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

// subjectBroker has one listener, which takes either tokens or certificates. The subject root is its super
// user, and the subject mapped may be a local user.
type subjectBroker struct {
	t      *testing.T
	broker *broker.Broker
	ca     *testcert.CA
	issuer *testissuer.Issuer
}

func startSubjectBroker(t *testing.T, tokens bool) subjectBroker {
	s := subjectBroker{t: t, ca: testcert.NewCA(), issuer: testissuer.New(t)}
	listener := broker.ListenerConfig{Name: broker.DefaultListener, LocalUsers: []string{"mapped"}}
	listener.TLS.Cert, listener.TLS.Key = s.ca.Server().Write(t.TempDir(), "broker")
	if tokens {
		listener.SASL = []string{sasl.OAuthBearer}
		listener.OAuth = s.issuer.FileConfig()
		listener.OAuth.GroupsClaim = "groups"
	} else {
		listener.TLS.ClientCA = s.ca.Write(t.TempDir(), "ca")
		listener.PrincipalRules = "RULE:^CN=(.*)$/$1/"
	}

	cfg := testConfig(t)
	cfg.Listeners = []broker.ListenerConfig{listener}
	cfg.Settings = map[string]string{"super.users": "User:root"}
	s.broker = start(t, cfg)
	return s
}

func (s subjectBroker) connect(certificates ...testcert.Pair) *kafkatest.Client {
	s.t.Helper()
	conn, err := tls.DialWithDialer(new(net.Dialer), "tcp", s.broker.Addr(), s.ca.ClientConfig(certificates...))
	if err == nil {
		err = conn.SetDeadline(time.Now().Add(time.Minute))
	}
	if err != nil {
		s.t.Fatal(err)
	}

	c := kafkatest.NewClient(s.t, conn)
	s.t.Cleanup(c.Close)
	return c
}

func (s subjectBroker) token(subject string, groups ...string) string {
	claims := testissuer.Claims(subject, time.Now().Add(time.Hour))
	claims["groups"] = groups
	return s.issuer.Sign(claims)
}

func (s subjectBroker) logIn(c *kafkatest.Client, subject string, groups ...string) *kafkatest.Client {
	s.t.Helper()
	if resp := c.LogIn(franzoauth.Auth{Token: s.token(subject, groups...)}.AsMechanism()); resp.ErrorCode != 0 {
		s.t.Fatalf("login of %s: %s", subject, *resp.ErrorMessage)
	}
	return c
}

func TestNewLocalUserClosesConnectionsOfItsNamesake(t *testing.T) {
	for name, tokens := range map[string]bool{"token": true, "certificate": false} {
		t.Run(name, func(t *testing.T) {
			s := startSubjectBroker(t, tokens)
			connect := func(subject string) *kafkatest.Client {
				if tokens {
					return s.logIn(s.connect(), subject)
				}
				return s.connect(s.ca.Client(pkix.Name{CommonName: subject}))
			}
			root, ann, mapped := connect("root"), connect("ann"), connect("mapped")
			ann.WantOpen()
			mapped.WantOpen()

			root.AlterUsers(kafkatest.SetPassword("mapped", "password", scram.SHA256))
			root.AlterUsers(kafkatest.SetPassword("ann", "password", scram.SHA256))
			ann.WantClosed()
			mapped.WantOpen()
		})
	}
}

// Clients take a SASL error as final, but reconnect after a closed connection.
func TestReauthenticationWithOtherGroupsClosesConnection(t *testing.T) {
	s := startSubjectBroker(t, true)
	c := s.logIn(s.connect(), "ann", "support", "billing")
	s.logIn(c, "ann", "billing", "support").WantOpen()

	c.Handshake(sasl.OAuthBearer)
	c.Send(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("n,,\x01auth=Bearer " + s.token("ann", "support") + "\x01\x01")})
	c.WantClosed()

	s.logIn(s.connect(), "ann", "support").WantOpen()
}

func TestDeadLetterTopicNeedsWriteForUserItself(t *testing.T) {
	s := startSubjectBroker(t, true)
	allow := func(p security.Principal, op acl.Operation, r acl.Resource) {
		entry := acl.ACL{Resource: r, Pattern: acl.Literal, Principal: p, Host: "*", Operation: op, Permission: acl.Allow}
		if err := s.broker.Node().Execute(t.Context(), &metadata.CreateACLs{ACLs: []acl.ACL{entry}}); err != nil {
			t.Fatal(err)
		}
	}
	allow("Group:support", acl.AlterConfigs, acl.Group("workers"))
	allow("Group:support", acl.Write, acl.Topic("dlq.workers"))

	c := s.logIn(s.connect(), "ann", "support")
	config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "errors.deadletterqueue.topic.name", Value: new("dlq.workers")}
	configure := func() kmsg.IncrementalAlterConfigsResponseResource {
		return kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](c, &kmsg.IncrementalAlterConfigsRequest{
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "workers",
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{config},
			}},
		}).Resources[0]
	}

	if r := configure(); r.ErrorCode != kerr.PolicyViolation.Code || !strings.Contains(*r.ErrorMessage, "for the user itself") {
		t.Errorf("with WRITE for the user's group: %+v, want a denial that names the user itself", r)
	}
	allow("User:ann", acl.Write, acl.Topic("dlq.workers"))
	if r := configure(); r.ErrorCode != 0 {
		t.Errorf("with WRITE for the user: error %d: %s", r.ErrorCode, *r.ErrorMessage)
	}

	// An owner has no groups, so it would escape the denial.
	denial := acl.ACL{Resource: acl.Topic("cards"), Pattern: acl.Literal, Principal: "Group:support", Host: "*", Operation: acl.Read, Permission: acl.Deny}
	if err := s.broker.Node().Execute(t.Context(), &metadata.CreateACLs{ACLs: []acl.ACL{denial}}); err != nil {
		t.Fatal(err)
	}
	config.Name, config.Value = "errors.deadletterqueue.copy.record.enable", new("true")
	if r := configure(); r.ErrorCode != kerr.PolicyViolation.Code || !strings.Contains(*r.ErrorMessage, "denied no topic") {
		t.Errorf("with a denial for the user's group: %+v, want a denial that names it", r)
	}
}
