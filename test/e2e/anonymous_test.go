//go:build integration

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// Only --check-config gets the addresses beyond loopback, so no case opens a port.
func TestPortsBeyondLoopbackNeedALoginOrASecret(t *testing.T) {
	t.Parallel()
	dir, ca := t.TempDir(), testcert.NewCA()
	cert, key := ca.Server().Write(dir, "tls")
	secret := filepath.Join(dir, "cluster.key")
	if code, out := runToEnd(t, "secret", "new", secret); code != 0 {
		t.Fatal(out)
	}

	files := 0
	config := func(extension, content string) string {
		files++
		return "--config " + testcert.WriteFile(dir, fmt.Sprint(files, extension), []byte(content))
	}
	tls := " --tls-cert " + cert + " --tls-key " + key
	const peers = "--peer-advertise a:2 --founders a:2 --peer-listen "
	for flags, want := range map[string]string{
		"--listen localhost:1,127.0.0.2:1,[::1]:1":                 "",
		"--listen :1 --allow-anonymous":                            "",
		"--listen :1 --sasl SCRAM-SHA-512":                         "",
		"--listen :1 --tls-client-ca " + ca.Write(dir, "ca") + tls: "",
		"--listen :1":                                             "--listen: anyone who reaches :1 could read and delete all data; require a login with --sasl",
		"--listen :1" + tls:                                       "reaches :1",
		"--listen 0.0.0.0:1":                                      "reaches 0.0.0.0:1",
		"--listen [::]:1":                                         "reaches [::]:1",
		"--listen localhost.invalid:1":                            "reaches localhost.invalid:1",
		"--listen 192.0.2.1:1,localhost:1":                        "reaches 192.0.2.1:1",
		"--listen :1 --allow-anonymous=false":                     "reaches :1",
		"--listen :1 --peer-tls=off":                              "reaches :1",
		"--listen :1 --http-allow-anonymous":                      "reaches :1",
		"--listen :1 --sasl SCRAM-SHA-512 --listener a.listen=:2": "reaches :2 could read and delete all data; require a login with --listener a.sasl",

		peers + "127.0.0.1:2":                                            "",
		peers + ":2 --allow-anonymous":                                   "",
		peers + ":2 --peer-tls=off":                                      "",
		peers + ":2 --cluster-secret-file " + secret:                     "",
		peers + ":2 --peer-tls=optional --cluster-secret-file " + secret: "",
		peers + "a:2,127.0.0.1:2":                                        "--peer-listen: anyone who reaches a:2 could join the cluster; set --cluster-secret-file",
		peers + ":2 --listen :1":                                         "reaches :2",

		config(".toml", "listen = ':1'\nallow-anonymous = true"):                "",
		config(".properties", "listeners=PLAINTEXT://:1\nallow-anonymous=true"): "",
		config(".properties", "listeners=PLAINTEXT://:1"):                       "listeners: anyone who reaches :1",
		config(".properties", "advertised.listeners=PLAINTEXT://localhost:1"):   "reaches :9092",
	} {
		code, out := runToEnd(t, strings.Fields("serve --check-config --set super.users=User:admin "+flags)...)
		refused := code == exitUsage && strings.Contains(out, want) && strings.Contains(out, "; or, on a trusted network, pass --allow-anonymous")
		if want == "" && code != 0 || want != "" && !refused {
			t.Errorf("%s: exit code %d with %.300q, want %q", flags, code, out, want)
		}
	}
}
