package command

import (
	"os"
	"strings"
	"testing"
)

func TestServeChecksSchemaRegistryAndHidesItsPassword(t *testing.T) {
	t.Chdir(t.TempDir())
	os.WriteFile("password", []byte("hunter2\n"), 0o600)
	os.WriteFile("good.toml", []byte("schema-registry = 'https://u:hunter2@registry'"), 0o600)
	os.WriteFile("unquoted.toml", []byte("schema-registry = https://u:hunter2@registry"), 0o600)
	os.WriteFile("list.toml", []byte("schema-registry = ['https://u:hunter2@registry']"), 0o600)
	check := func(flags string, wantCode int, want string) {
		t.Helper()
		code, output := runCaptured(t, strings.Fields("serve --check-config "+flags)...)
		if code != wantCode || !strings.Contains(output, want) || strings.Contains(output, "hunter2") {
			t.Errorf("%s: exit code %d with %.600q, want %d with %q and no password", flags, code, output, wantCode, want)
		}
	}
	const hidden = "schema-registry = 'https://[hidden]'"
	check("--schema-registry http://registry:8081", 0, "schema-registry = 'http://registry:8081'")
	check("--schema-registry https://u:hunter2@registry --json", 0, "https://[hidden]")
	check("--schema-registry https://u@registry --schema-registry-password-file password", 0, "schema-registry = 'https://[hidden]@registry'")
	check("--schema-registry https://u@example.com:hunter2@registry", 0, hidden)
	check("--schema-registry u:hunter2@old --schema-registry https://u:hunter2@registry", 0, "given more than once")
	check("--config good.toml", 0, hidden)
	check("--config unquoted.toml", exitUsage, "unquoted.toml")
	check("--config list.toml", exitUsage, "list.toml")
	check("--schema-registry u:hunter2@registry", exitUsage, "--schema-registry: invalid URL")
	check("--schema-registry-password-file password", exitUsage, "no effect without --schema-registry")
	check("--schema-registry https://u@registry --schema-registry-password-file hunter2", exitUsage, "cannot open the file")
	check("--schema-registry https://registry --schema-registry-ca password", exitUsage, "--schema-registry-ca: ")
	t.Setenv("ONCEMQ_SCHEMA_REGISTRY", "https://u:hunter2@registry")
	check("", 0, hidden)
}
