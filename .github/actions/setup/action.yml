name: Set up
description: Installs what the scripts in .ci expect to find, namely Rust, Python and micromamba.

runs:
  using: composite
  steps:
    - name: Install the Rust version that Cargo.toml states
      shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
    - uses: actions/setup-python@v6
      with:
        python-version: "3.11"
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
