package broker_test

import (
	"cmp"
	"crypto/rand"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestLoginRuleComparesReachOfPorts(t *testing.T) {
	const local, public = "127.0.0.1:9092", "0.0.0.0:9092"
	withSASL := func(listen string) []broker.ListenerConfig {
		return []broker.ListenerConfig{{Name: "secure", Listen: listen, SASL: []string{"SCRAM-SHA-512"}}}
	}
	withCertificates := []broker.ListenerConfig{{Name: broker.DefaultListener, TLS: certfile.Files{ClientCA: "ca.crt"}}}

	for name, c := range map[string]struct {
		config broker.Config
		want   broker.LoginRule
	}{
		"no login":                    {broker.Config{Listen: public, HTTP: public}, broker.NoLogins},
		"HTTP login without the port": {broker.Config{Listen: local, HTTPAuth: true}, broker.NoLogins},
		"only SASL":                   {broker.Config{Listeners: withSASL(local)}, broker.RequiredLogins},
		"only certificates":           {broker.Config{Listen: public, Listeners: withCertificates}, broker.RequiredLogins},
		"anonymous on loopback":       {broker.Config{Listen: local, Listeners: withSASL(public)}, broker.RequiredLogins},
		"both on loopback":            {broker.Config{Listen: local, Listeners: withSASL(local)}, broker.OptionalLogins},
		"both public":                 {broker.Config{Listen: public, Listeners: withSASL(public)}, broker.OptionalLogins},
		"one public address":          {broker.Config{Listen: local + "," + public, Listeners: withSASL(public)}, broker.OptionalLogins},
		"public HTTP login":           {broker.Config{Listen: local, HTTP: public, HTTPAuth: true}, broker.RequiredLogins},
		"HTTP login on loopback":      {broker.Config{Listen: local, HTTP: local, HTTPAuth: true}, broker.OptionalLogins},
	} {
		if got := c.config.LoginRule(); got != c.want {
			t.Errorf("%s: LoginRule = %d, want %d", name, got, c.want)
		}
	}
}

func TestInitialACLMode(t *testing.T) {
	const required, optional, root = broker.RequiredLogins, broker.OptionalLogins, "User:root"
	admin := broker.FirstAdmin{Name: "admin", Password: secret.New("password")}

	for name, c := range map[string]struct {
		rule       broker.LoginRule
		chosen     acl.Mode
		admin      broker.FirstAdmin
		superUsers string
		oldCluster bool
		passwords  bool

		want acl.Mode // empty if the cluster must have none
		err  error
	}{
		"no logins":                   {superUsers: root},
		"optional logins":             {rule: optional, superUsers: root},
		"super user":                  {rule: required, superUsers: root, want: acl.Enforce},
		"first admin":                 {rule: required, admin: admin, want: acl.Enforce},
		"no super user":               {rule: required, err: broker.ErrNoSuperUser},
		"off":                         {rule: required, chosen: acl.Off, want: acl.Off},
		"audit despite a first admin": {rule: required, chosen: acl.Audit, admin: admin, want: acl.Audit},
		"enforce without logins":      {chosen: acl.Enforce, superUsers: root, want: acl.Enforce},
		"enforce without super user":  {chosen: acl.Enforce, err: broker.ErrNoSuperUser},
		"old without logins":          {oldCluster: true},
		"old with optional logins":    {oldCluster: true, rule: optional, want: acl.Audit},
		"old with required logins":    {oldCluster: true, rule: required, want: acl.Audit},
		"old with its first logins":   {oldCluster: true, rule: required, passwords: true, admin: admin, want: acl.Enforce},
		"old with a choice":           {oldCluster: true, rule: required, chosen: acl.Enforce, superUsers: root, want: acl.Enforce},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				env := node.Env{
					FS: memfs.New(), Clock: bubbleClock{}, Random: rand.Reader, Boot: [16]byte{1},
					Logger: slog.New(slog.DiscardHandler), Fatal: func(err error) { t.Error(err) },
				}
				open := func(chosen acl.Mode) (mode acl.Mode, err error) {
					core, err := broker.OpenCore(t.Context(), env, broker.CoreConfig{
						Node:      node.Config{Dir: "/data", Host: "localhost", Port: 9092, OldestVersion: c.oldCluster},
						Settings:  map[string]string{"disk.reserve.bytes": "4096", "super.users": c.superUsers},
						LoginRule: c.rule, InitialACLMode: chosen, FirstAdmin: c.admin, PasswordsOnly: c.passwords,
					})
					if err != nil {
						return "", err
					}
					if view := core.Node.Topics(); view.HasACLMode() {
						mode = view.ACLMode()
					}
					return mode, core.Close()
				}

				if mode, err := open(c.chosen); mode != c.want || !errors.Is(err, c.err) {
					t.Fatalf("mode = %q, %v; want %q, %v", mode, err, c.want, c.err)
				}

				// A later choice counts only for a cluster without a mode.
				if mode, err := open(acl.Off); mode != cmp.Or(c.want, acl.Off) || err != nil {
					t.Errorf("after a restart with the initial mode off: mode = %q, %v", mode, err)
				}
			})
		})
	}
}
