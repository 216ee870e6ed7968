package keystore

import (
	"crypto"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

const pemBegin = "-----BEGIN"

var (
	pemComment = regexp.MustCompile(`(?m)^[\t\pZ]*#.*`)
	// pemHeader matches a header of a block, and captures the cipher of a traditional OpenSSL key.
	pemHeader = regexp.MustCompile(`Proc-Type:\s*4,ENCRYPTED\s*DEK-Info:\s*(\S+)|.*:.*`)
)

// addPEM accepts any whitespace, because a value that is continued over several lines of a
// properties file loses its line breaks. Unlike pem.Decode it notices a corrupt block, which is what
// a file has while it is written.
func (f *File) addPEM(text string) {
	text = pemComment.ReplaceAllString(strings.NewReplacer("\r", "\n", "\ufeff", "\n").Replace(text), "")
	for i, block := range strings.Split(text, pemBegin)[1:] {
		if err := f.addBlock(block); err != nil {
			f.corrupt = append(f.corrupt, fmt.Errorf("PEM block %d: %w", i+1, err))
		}
	}
}

func (f *File) addBlock(text string) error {
	label, rest, _ := strings.Cut(text, "-----")
	body, end, _ := strings.Cut(rest, "-----END")
	var dekInfo string
	if strings.Contains(body, ":") {
		body = strings.TrimSpace(body)
		dekInfo, body = pemHeader.FindStringSubmatch(body)[1], pemHeader.ReplaceAllString(body, "")
	}
	der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(body), ""))
	switch {
	case err != nil || end == "":
		return errors.New("incomplete or not valid base64")
	case strings.HasSuffix(label, "CERTIFICATE"), strings.Contains(label, "PKCS"):
		return f.addCertificates(der, strings.Contains(label, "TRUSTED"))
	case strings.HasSuffix(label, "PRIVATE KEY") && f.key == nil:
		f.key = func(password string) (crypto.PrivateKey, error) { return decryptKey(der, dekInfo, password) }
	}
	return nil
}
