# Usage: bash base-image.sh BINARY DIR
#
# Writes DIR.tar, which stands in for the image golang. It has this machine's shell tools, and a `go`
# that copies BINARY, because a build in Docker cannot use the machine's Go caches.
# TestImageHasBinaryOfItsPlatform in test/packaging builds the image with the real compiler.
set -euo pipefail
mkdir -p "$2"/{bin,usr/bin}
cd "$2"
cp "$1" oncemq
for name in sh bash env cat cp dirname find mkdir sort; do
  program=$(type -P $name)
  cp "$program" bin/
  ldd "$program" | grep -o '/[^ ]*' | xargs cp --parents -t .
done
mv bin/env usr/bin/
cp --parents /etc/ssl/certs/ca-certificates.crt .
cat >bin/go <<'END'
#!/bin/bash
case "$1 $2" in
build*) cp /oncemq "${@: -2:1}" ;;
"list -m") echo /src ;;
esac
END
chmod +x bin/go
tar -cf "$2.tar" .
