# Builds an image that contains only the static `coterie` binary, which can run as a seed or as a peer.
ARG RUST_IMAGE=rust:1-slim-bookworm

FROM ${RUST_IMAGE} AS build
WORKDIR /build
# The builds below pass --target, because +crt-static would otherwise also apply to proc macros, which then cannot be loaded.
# Fat LTO makes the binary smaller. Symbols are stripped through RUSTFLAGS, because the profile's `strip` setting does not apply
# to a package that has its own profile overrides.
ENV RUSTFLAGS="-C target-feature=+crt-static -C strip=symbols" CARGO_PROFILE_RELEASE_LTO=fat
# Build the dependencies first, with empty workspace crates. Docker caches this layer until a manifest or Cargo.lock changes.
COPY Cargo.toml Cargo.lock ./
COPY common/Cargo.toml common/
COPY outlets/Cargo.toml outlets/
COPY peer/Cargo.toml peer/
COPY seed/Cargo.toml seed/
COPY seed/base2histogram seed/base2histogram
COPY coterie/Cargo.toml coterie/
COPY cli/Cargo.toml cli/
COPY lab/Cargo.toml lab/
COPY simulator/Cargo.toml simulator/
COPY simulator/nodes/Cargo.toml simulator/nodes/
COPY simulator/wasm/Cargo.toml simulator/wasm/
COPY fuzz/Cargo.toml fuzz/
RUN for crate in common outlets peer seed coterie cli lab simulator simulator/nodes simulator/wasm; do \
      mkdir "$crate/src" && touch "$crate/src/lib.rs" && echo 'fn main() {}' > "$crate/src/main.rs"; \
    done \
 && rm common/src/main.rs outlets/src/main.rs coterie/src/main.rs \
 && for tests in common/tests peer/tests seed/tests coterie/tests cli/tests cli/tests/benchmarks \
      lab/tests/hosts lab/tests/nemesis simulator/tests simulator/tests/long; do \
      mkdir -p "$tests" && touch "$tests/main.rs"; \
    done \
 && mkdir -p fuzz/src/bin && touch fuzz/src/lib.rs fuzz/src/bin/fuzz.rs \
 && cargo build --release --locked --package coterie-cli --target "$(rustc -vV | sed -n 's/^host: //p')"
COPY . .
# The copied sources can be older than the empty files above. Touch them so that Cargo rebuilds the crates.
RUN find common outlets peer seed/src cli -name '*.rs' -exec touch {} + \
 && cargo build --release --locked --package coterie-cli --target "$(rustc -vV | sed -n 's/^host: //p')" \
 && mkdir -p /image/data /image/logs \
 && cp target/*/release/coterie /image/

FROM scratch
# The user is a numeric ID because the image has no /etc/passwd. New volumes inherit their owner from these directories.
COPY --from=build --chown=65532:65532 /image/data /data
COPY --from=build --chown=65532:65532 /image/logs /logs
COPY --from=build /image/coterie /coterie
USER 65532:65532
ENTRYPOINT ["/coterie"]
CMD ["--help"]
