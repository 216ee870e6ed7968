package command

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/serve"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

// runCaptured runs a command line, and returns its exit code and all that it printed.
func runCaptured(t *testing.T, args ...string) (code int, output string) {
	var out strings.Builder
	root := rootCommand(nil)
	root.SetOut(&out)
	root.SetErr(&out)
	return execute(t.Context(), root, args), out.String()
}

func TestSecretNew(t *testing.T) {
	t.Chdir(t.TempDir())
	code, output := runCaptured(t, "secret", "new")
	first, _ := os.ReadFile("cluster.key")
	if info, err := os.Stat("cluster.key"); code != 0 || err != nil || info.Mode().Perm() != 0o600 || strings.Contains(output, string(first[:8])) {
		t.Fatalf("exit code %d, output %q, file %v, %v", code, output, info, err)
	}
	os.Symlink("elsewhere", "link")
	for _, path := range []string{"cluster.key", "link"} {
		if code, output := runCaptured(t, "secret", "new", path); code != exitFailure || !strings.Contains(output, "already exists") {
			t.Errorf("%s: exit code %d, output %q", path, code, output)
		}
	}
	if now, _ := os.ReadFile("cluster.key"); string(now) != string(first) {
		t.Error("the file was overwritten")
	}
	_, second := runCaptured(t, "secret", "new", "-")
	os.WriteFile("cluster.key", append(first, second...), 0o600)
	if keys, err := broker.ReadClusterSecret("cluster.key"); err != nil || len(keys.IDs()) != 2 {
		t.Errorf("the file with a printed secret appended has %v, %v; want two secrets", keys, err)
	}
}

func TestProtectionFlags(t *testing.T) {
	t.Chdir(t.TempDir())
	runCaptured(t, "secret", "new", "key")
	ca := testcert.NewCA()
	cert, key := ca.Server("localhost").Write(".", "tls")
	const peers = "--peer-listen 127.0.0.1:1 --founders 127.0.0.1:1 "
	mutualTLS := "--tls-cert " + cert + " --tls-key " + key + " --tls-client-ca " + ca.Write(".", "ca")
	httpTLS := "--http-tls-cert " + cert + " --http-tls-key " + key
	for flags, want := range map[string]string{
		peers:          "",
		"--sasl PLAIN": "",
		peers + "--sasl PLAIN --cluster-secret-file key":                  "",
		peers + "--sasl PLAIN --peer-tls off":                             "",
		peers + "--cluster-secret-file key --peer-tls optional":           "",
		peers + "--sasl PLAIN":                                            "anyone who reaches this port could join",
		peers + mutualTLS:                                                 "anyone who reaches this port could join",
		peers + "--listener a.listen=localhost:0 --listener a.sasl=PLAIN": "anyone who reaches this port could join",
		peers + "--peer-tls optional":                                     "--peer-tls: optional needs --cluster-secret-file",
		peers + "--peer-tls required":                                     "--peer-tls: required needs --cluster-secret-file",
		peers + "--peer-tls on":                                           "must be required, optional or off",
		peers + "--cluster-secret-file=":                                  "--cluster-secret-file: empty file name",
		peers + "--cluster-secret-file missing":                           "cluster secret file missing: no such file",
		peers + "--cluster-secret-file .":                                 "not a regular file",
		peers + "--cluster-secret-file " + key:                            "secret 1 is not 256 bits",
		httpTLS:                                                           "",
		"--http-tls-cert " + cert:                                         "must be given together",
		"--http-tls-cert " + cert + " --http-tls-key key":                 "key file key: expected PEM",
		"--http-auth":                                                     "",
		"--http-auth --http :0 " + httpTLS:                                "",
		"--http-auth --http localhost:0,:0":                               "--http-auth: HTTP logins would send passwords",
		peers + "--http-auth":                                             "anyone who reaches this port could join",
		"--http-allow-anonymous --http :0 --http-hosts a.example,B_1":     "",
		"--http-allow-anonymous --no-console":                             "",
		"--http-allow-anonymous --http-auth":                              "--http-allow-anonymous: cannot be combined with --http-auth",
		"--http-hosts a.example":                                          "",
		"--http-auth --http-hosts a.example":                              "--http-hosts: has no effect",
		"--http-allow-anonymous --http-hosts a.example:80":                "--http-hosts: invalid host name",
		"--http-allow-anonymous --http-hosts *":                           "--http-hosts: invalid host name",
		"--initial-acl-mode on":                                           "--initial-acl-mode: invalid value",
		"--metrics-token-file key":                                        "",
		"--metrics-token-file=":                                           "--metrics-token-file: empty file name",
		"--oidc-client-id console":                                        "none has OAUTHBEARER",
		"--oidc-client-secret-file key":                                   "--oidc-client-id: a value is required",
		"--audit-log=":                                                    "--audit-log: empty file name",
	} {
		code, output := runCaptured(t, strings.Fields("serve --check-config --set super.users=User:a "+flags)...)
		if want == "" && code != 0 || want != "" && (code != exitUsage || !strings.Contains(output, want)) {
			t.Errorf("%s: exit code %d with %.300q, want %q", flags, code, output, want)
		}
	}
}

// A variable that has lost its value must not start a broker without the protection.
func TestEmptyVariableDoesNotTurnProtectionOff(t *testing.T) {
	for _, key := range strings.Fields("SASL TLS_CERT TLS_CLIENT_CA OAUTH_CA LISTENER_A_SASL LISTENER_A_TLS_CLIENT_CA " +
		"CLUSTER_SECRET_FILE HTTP_TLS_CERT HTTP_AUTH NO_CONSOLE AUDIT_LOG METRICS_TOKEN_FILE OAUTH_GROUPS_CLAIM") {
		t.Run(key, func(t *testing.T) {
			t.Setenv("ONCEMQ_"+key, "")
			if code, output := runCaptured(t, "serve", "--check-config"); code != exitUsage || !strings.Contains(output, "ONCEMQ_"+key+": empty value") {
				t.Errorf("exit code %d with %.300q, want a usage error that names the variable", code, output)
			}
		})
	}
	t.Setenv("ONCEMQ_SASL", "")
	t.Setenv("ONCEMQ_RACK", "")
	if code, output := runCaptured(t, "serve", "--check-config", "--sasl", "PLAIN", "--initial-acl-mode", "off"); code != 0 {
		t.Errorf("with --sasl: exit code %d with %.300q, want 0", code, output)
	}
}

func TestConsoleKeysInEnvironmentAndFile(t *testing.T) {
	t.Chdir(t.TempDir())
	os.WriteFile("f.toml", []byte("http-hosts = ['a', 'b']\nno-console = true"), 0o600)
	t.Setenv("ONCEMQ_HTTP_ALLOW_ANONYMOUS", "true")
	code, output := runCaptured(t, "serve", "--check-config", "--config", "f.toml")
	for _, want := range []string{"http-allow-anonymous = true", "http-hosts = ['a', 'b']", "no-console = true"} {
		if code != 0 || !strings.Contains(output, want) {
			t.Errorf("exit code %d with %.300q, want %q", code, output, want)
		}
	}
}

func TestServeChecksAuthenticationFlags(t *testing.T) {
	dir := t.TempDir()
	files := strings.NewReplacer(
		"PASSWORD", testcert.WriteFile(dir, "pw", []byte("hunter2\n")), "EMPTY", testcert.WriteFile(dir, "empty", nil),
		"KEYS", testissuer.New(t).FileConfig().JWKS, "MISSING", filepath.Join(dir, "missing"),
	)
	const tokens = "--sasl oauthbearer --oauth-issuer i --oauth-audience a "
	for _, c := range [][2]string{
		{"--bootstrap-user admin --bootstrap-password-file PASSWORD " + tokens + "--oauth-jwks KEYS", ""},
		{"--bootstrap-user admin", "--bootstrap-user and --bootstrap-password-file must be given together"},
		{"--bootstrap-user= --bootstrap-password-file PASSWORD", "--bootstrap-user: user name is empty"},
		{"--bootstrap-user admin --bootstrap-password-file EMPTY", "--bootstrap-password-file: file is empty"},
		{"--bootstrap-user admin --bootstrap-password-file hunter2", "--bootstrap-password-file: cannot open the file"},
		{"--set ssl.key.password hunter2", "--set takes NAME=VALUE"},
		{"--set ssl.key.password= hunter2", "--set takes NAME=VALUE"},
		{"--listener a.oauth-jwks https://issuer.example/keys?hunter2", "--listener takes NAME.KEY=VALUE"},
		{"--set ssl.key.password=two hunter2", "--set takes NAME=VALUE"},
		{"--sasl PLAIN stray", `unexpected argument "stray"`},
		{"--sasl GSSAPI", `--sasl: unsupported SASL mechanism "GSSAPI"`},
		{"--sasl PLAIN,PLAIN", "given twice"},
		{tokens, "--oauth-jwks: a value is required with OAUTHBEARER"},
		{tokens + "--oauth-jwks MISSING", "--oauth-jwks: read JWKS file"},
		{"--listener a.listen=127.0.0.1:0 --listener a.oauth-issuer=i", "a.oauth-issuer: has no effect"},
	} {
		var out strings.Builder
		cmd := serve.Command(serve.Process{})
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetOut(&out)
		args := []string{"--check-config", "--data", filepath.Join(dir, "data")}
		for arg := range strings.FieldsSeq(c[0]) {
			args = append(args, files.Replace(arg))
		}
		cmd.SetArgs(args)
		err := cmd.ExecuteContext(t.Context())
		if text := fmt.Sprint(err, &out); (err == nil) != (c[1] == "") || !strings.Contains(text, c[1]) || strings.Contains(text, "hunter2") {
			t.Errorf("%s: %.500s, want %q and no password", c[0], text, c[1])
		}
	}
}
