package command

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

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
		{"--sasl GSSAPI", `--sasl: unsupported SASL mechanism "GSSAPI"`},
		{"--sasl PLAIN,PLAIN", "given twice"},
		{tokens, "--oauth-jwks: a value is required with OAUTHBEARER"},
		{tokens + "--oauth-jwks MISSING", "--oauth-jwks: read JWKS file"},
		{"--listener a.listen=127.0.0.1:0 --listener a.oauth-issuer=i", "a.oauth-issuer: has no effect"},
	} {
		var out strings.Builder
		cmd := serveCommand()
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
