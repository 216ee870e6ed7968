package clustersecret

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

const (
	secretBytes = 32
	// SecretsMax limits the secrets of a file. A rotation needs two.
	SecretsMax = 8
)

// Generate returns a new secret, as a line of a file without its line ending.
func Generate(random io.Reader) (secret.Value, error) {
	key := make([]byte, secretBytes)
	if _, err := io.ReadFull(random, key); err != nil {
		return secret.Value{}, err
	}
	return secret.New(hex.EncodeToString(key)), nil
}

// parse returns the distinct secrets of a file in order. Each line holds one, is blank, or is a
// comment that starts with #.
func parse(file io.Reader) (secrets [][secretBytes]byte, _ error) {
	lines, err := secret.ReadLines(file)
	if err != nil {
		return nil, err
	}
	count := 0
	for _, line := range lines {
		// Appending one file to another leaves its byte order mark at the start of a line.
		text := strings.TrimSpace(strings.TrimPrefix(line.Reveal(), textfile.BOM))
		if text == "" || text[0] == '#' {
			continue
		}
		count++
		key, ok := decode(text)
		if !ok {
			return nil, fmt.Errorf("secret %d is not 256 bits in hex or base64, alone on its line; create one with `oncemq secret new`", count)
		}
		if !slices.Contains(secrets, key) {
			secrets = append(secrets, key)
		}
	}
	switch {
	case len(secrets) == 0:
		return nil, errors.New("file has no secret; create one with `oncemq secret new`")
	case len(secrets) > SecretsMax:
		return nil, fmt.Errorf("file has %d secrets, at most %d are allowed", len(secrets), SecretsMax)
	}
	return secrets, nil
}

// decode accepts what `openssl rand` and secret managers produce for 32 bytes. A password is
// rejected, because anyone who reaches the peer port could test guesses offline.
func decode(text string) (_ [secretBytes]byte, ok bool) {
	key, err := hex.DecodeString(text)
	if strings.Trim(text, "0123456789abcdefABCDEF") != "" { // hex that was cut short is not base64
		key, err = base64.RawStdEncoding.DecodeString(strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimSuffix(text, "=")))
	}
	if err != nil || len(key) != secretBytes {
		return [secretBytes]byte{}, false
	}
	return [secretBytes]byte(key), true
}
