# Builds an image that contains only the static `coterie` binary, which can run as a seed or as a peer, and its licences.
ARG RUST_IMAGE=docker.io/library/rust:1.100-slim-bookworm

FROM ${RUST_IMAGE} AS build
WORKDIR /build
# The Cargo profile. The Compose demo passes `dev`.
ARG PROFILE=release
# The build passes --target, because +crt-static would otherwise also apply to proc macros, which then cannot be loaded.
# Symbols are stripped through RUSTFLAGS, because the profile's `strip` setting does not apply to a package that has its own
# profile overrides. Packed relocations make the program smaller, and need glibc 2.36 or later in RUST_IMAGE.
# The linker's messages are hidden, because it warns of the name lookups that the C file below makes safe.
ENV RUSTFLAGS="-A linker-messages -C target-feature=+crt-static -C strip=symbols -C link-arg=-Wl,-z,pack-relative-relocs"
COPY . .
# The C file keeps the program from loading name lookup modules, which crash it after it is copied into another image.
# The arm64 program has a fixed address, because position-independent code overflows the 32 KiB of the global offset table
# that Debian's libc.a reaches there.
# The step deletes its intermediate files, because Docker would spend up to a minute on saving them in the layer.
RUN mkdir -p target \
 && cc -c -O2 -fPIE -o target/static_lookups.o deploy/static_lookups.c \
 && host=$(rustc -vV | sed -n 's/^host: //p') \
 && case $host in aarch64-*) RUSTFLAGS="$RUSTFLAGS -C relocation-model=static" ;; esac \
 && RUSTFLAGS="$RUSTFLAGS -C link-arg=$PWD/target/static_lookups.o" \
    cargo build --profile "$PROFILE" --locked --package coterie-cli --target "$host" \
 && mkdir -p /image/data /image/logs \
 && cp target/*/*/coterie /image/ \
 && rm -rf target "${CARGO_HOME:-$HOME/.cargo}/registry"

FROM scratch
# The user is a numeric ID because the image has no /etc/passwd. New volumes inherit their owner from these directories.
COPY --from=build --chown=65532:65532 /image/data /data
COPY --from=build --chown=65532:65532 /image/logs /logs
COPY --from=build /image/coterie /coterie
COPY deploy/debian/copyright /usr/share/doc/coterie/
COPY deploy/debian/Apache-2.0 deploy/debian/LGPL-2.1 /usr/share/common-licenses/
USER 65532:65532
ENTRYPOINT ["/coterie"]
CMD ["--help"]
