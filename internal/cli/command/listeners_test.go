package command

import (
	"bytes"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

func TestLaterListenFlagOverridesAPublicAddress(t *testing.T) {
	for first, want := range map[string]string{
		"0.0.0.0:1": "127.0.0.1:1", ":2": "127.0.0.1:1", "a:1": "127.0.0.1:1", "[::1]:1,10.0.0.1:1": "127.0.0.1:1",
		"[::1]:1": "[::1]:1,127.0.0.1:1", "localhost:2": "localhost:2,127.0.0.1:1",
	} {
		cmd, stderr, _ := parseOnly(t, "serve", "--listen", first, "--listen", "127.0.0.1:1")
		got := cmd.Flag("listen").Value.String()
		if warned := strings.Contains(stderr, first); got != want || warned == strings.Contains(got, first) {
			t.Errorf("after %s: --listen = %s, stderr %q; want %s, and a warning only if it is replaced", first, got, stderr, want)
		}
	}
}

func TestServeChecksListeners(t *testing.T) {
	ca, dir := testcert.NewCA(), t.TempDir()
	ca.Server().Write(dir, "a")
	ca.Server().Write(dir, "b")
	t.Chdir(dir)
	const tls = " --tls-cert a.crt --tls-key a.key"
	for arguments, want := range map[string]string{
		"--listen :1 --sasl plain" + tls:                     "",
		"--listen localhost:1 --sasl PLAIN":                  "",
		"--listener a.listen=:1 --listener b.listen=:2":      "",
		"--listen localhost:1,:2 --sasl PLAIN":               "--sasl: PLAIN would send passwords over the network unencrypted",
		"--principal-local-users admin":                      "has no effect unless the listener's clients log in with tokens",
		"--oauth-groups-claim groups":                        "has no effect unless sasl includes OAUTHBEARER",
		"--sasl GSSAPI":                                      `--sasl: unsupported SASL mechanism "GSSAPI"`,
		"--sasl=":                                            "--sasl: at least one mechanism is required",
		"--tls-client-ca=" + tls:                             "--tls-client-ca: empty file name",
		"--principal-mapping-rules DEFAULT" + tls:            "has no effect unless the listener has tls-client-ca",
		"--tls-key-password-file hunter2" + tls:              "a.crt: read its password file: no such file",
		"--oauth-allow-unverified-audience":                  "has no effect unless sasl includes OAUTHBEARER",
		"--tls-client-ca a.crt":                              "--tls-cert: a certificate file is required",
		"--listener a.listen=:1 --listener a.tls-cert=a.crt": "--listener a.tls-key: a key file is required",
		"--tls-cert a.crt --tls-key b.key":                   "key file b.key does not fit any certificate in a.crt",
		"--tls-cert a.crt --tls-key c.key":                   "key file c.key: no such file",
		"--tls-cert . --tls-key a.key":                       "certificate file .: not a regular file",
		"--listener a.listen=:1" + tls:                       "--tls-cert: applies only to --listen, which is not given",
		"--listener a.advertise=h:1":                         "--listener a.listen: HOST:PORT is required",
		"--listener a.listen=9094":                           `--listener a.listen: "9094" is not HOST:PORT`,
		"--listener http.listen=:1":                          "is reserved",
		"--listen localhost:1 --listener a.listen=:1":        "each listener needs its own port",
		"--listen :1 --advertise h:1 --listener a.listen=:2 --listener a.advertise=h:1": "listener default advertises h:1 too",
	} {
		root := rootCommand(nil)
		root.SetArgs(append([]string{"serve", "--check-config", "--allow-anonymous", "--set=super.users=User:a"}, strings.Fields(arguments)...))
		root.SetOut(new(bytes.Buffer))
		err := root.ExecuteContext(t.Context())
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || exitCode(err) != exitUsage) {
			t.Errorf("serve %s: error = %v, want %q", arguments, err, want)
		}
	}
}
