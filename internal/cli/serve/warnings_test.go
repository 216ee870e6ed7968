package serve

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

func TestCheckWarnsOfWhatTheStartMayReject(t *testing.T) {
	dir := t.TempDir()
	remembered := "--cluster-id-file " + testcert.WriteFile(dir, "id", []byte("q1Sh-9_ISia_zwGINzRvyQ"))
	token := " --metrics-token-file " + testcert.WriteFile(dir, "token", []byte("0123456789abcdef"))
	tokens := "--sasl OAUTHBEARER --oauth-issuer i --oauth-audience a --oauth-jwks " + testissuer.New(t).FileConfig().JWKS + token

	const empty, metrics, names = "missing or empty", "scrapers of /metrics", "name of a local user"
	for flags, want := range map[string]string{
		"":         "",
		remembered: empty,
		remembered + " --peer-listen 127.0.0.1:1 --join 127.0.0.1:2": "",
		"--cluster-id-file " + filepath.Join(dir, "unwritten"):       "",

		"--sasl PLAIN":             metrics,
		"--sasl PLAIN" + token:     "",
		"--sasl PLAIN --http-auth": "",

		tokens:                                  names,
		tokens + " --principal-prefix sso/":     "",
		tokens + " --principal-local-users app": "",
	} {
		var warnings strings.Builder
		cmd := Command(Process{})
		cmd.SetOut(new(strings.Builder))
		cmd.SetErr(&warnings)
		cmd.SetArgs(append(strings.Fields(flags), "--check-config", "--set=super.users=User:a", "--data", filepath.Join(dir, "data")))

		err := cmd.Execute()
		if got := warnings.String(); err != nil || !strings.Contains(got, want) || strings.Count(got, "\n") != min(len(want), 1) {
			t.Errorf("%s: error %v and warnings %q, want only %q", flags, err, got, want)
		}
	}
}
