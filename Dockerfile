# The image for one fastkv node. See docs/deployment.md.
#
#   docker build -t fastkv:0.7.0.dev0 .
#   docker build -t fastkv:0.7.0.dev0-postgres --build-arg WITH=postgres .      # for storage.engine: postgres
#
# WITH may also be `otel`, for tracing.enabled, or "postgres otel".
#
# The first stage compiles; the second contains only what a node needs. The build is reproducible: Python packages are
# pinned by hash, file times are fixed, and .pyc files contain no timestamps.

FROM python:3.14-slim-trixie AS build

ARG SOURCE_DATE_EPOCH=1767225600
ENV PYTHONDONTWRITEBYTECODE=1 PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1 FASTKV_CLIENT_ONLY=0

RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates gcc libc6-dev \
    && rm -rf /var/lib/apt/lists/*

WORKDIR /src
COPY deploy/docker/build-requirements.txt deploy/docker/
RUN python3 -m venv /build && /build/bin/pip install --require-hashes -r deploy/docker/build-requirements.txt

# Compile the core in its own layer, so that other changes do not rebuild it.
COPY pyproject.toml setup.py LICENSE ./
COPY fastkv/version.py fastkv/
COPY fastkv/_core fastkv/_core
RUN touch README.md && FASTKV_ONLY=core /build/bin/python setup.py --quiet build_ext --inplace

COPY README.md ./
COPY fastkv fastkv
# --no-index: a missing package must fail the build instead of being installed unpinned.
RUN /build/bin/pip wheel --no-index --no-deps --no-build-isolation --wheel-dir /wheels .

# /build holds the build tools. /usr/local/lib/fastkv is what ships, without pip, setuptools or a compiler.
ARG WITH
COPY deploy/docker/*requirements.txt deploy/docker/
RUN python3 -m venv --without-pip /usr/local/lib/fastkv \
    && /build/bin/pip --python /usr/local/lib/fastkv/bin/python install --no-compile --require-hashes \
       -r deploy/docker/requirements.txt $(for extra in $WITH; do echo "-r deploy/docker/$extra-requirements.txt"; done)

# Libraries ship only as .pyc, which loads as fast in half the space; fastkv keeps its sources for tracebacks.
RUN /build/bin/pip --python /usr/local/lib/fastkv/bin/python install --no-compile --no-index --no-deps /wheels/*.whl \
    && cd /usr/local/lib/fastkv \
    && find . -name '*.so' -exec strip --strip-unneeded {} + \
    && find . \( -name '*.pyx' -o -name '*.pxd' -o -name '*.c' -o -name '*.h' -o -name '*.[ch]pp' -o -name '*.pyi' \) \
       -delete \
    && find . -type d \( -name tests -o -name testing -o -name include \) -prune -exec rm -rf {} + \
    && find . -path '*/pygments/lexers/*.py' ! -name '_*' ! -name python.py ! -name special.py -delete \
    && find . -path '*/lupa/lua*.so' ! -name 'lua51.*' -delete \
    && rm -f bin/activate* bin/Activate* lib/python3*/site-packages/*.dist-info/direct_url.json \
    && cd lib/python3.14/site-packages \
    && python3 -m compileall -q --invalidation-mode unchecked-hash fastkv \
    && python3 -m compileall -q -b --invalidation-mode unchecked-hash -x '^\./fastkv/' . \
    && find . -name '*.py' ! -path './fastkv/*' -delete \
    && mkdir -p /delivered/usr/local/lib \
    && mv /usr/local/lib/fastkv /delivered/usr/local/lib

# Ship this image's Python without pip, its headers and the unused parts of the standard library.
RUN cp -a --parents /usr/local/bin/python3 /usr/local/bin/python3.14 /usr/local/lib/*.so* /usr/local/lib/python3.14 \
       /delivered \
    && cd /delivered/usr/local/lib/python3.14 \
    && rm -rf ensurepip idlelib pydoc_data test tkinter turtledemo _pydecimal.py turtle.py \
    && rm -f lib-dynload/_curses* lib-dynload/_*dbm* lib-dynload/_test* lib-dynload/_tkinter* lib-dynload/readline* \
    && rm -rf config-3* site-packages/* \
    && find . -name __pycache__ -prune -exec rm -rf {} + \
    && python3 -m compileall -q -b --invalidation-mode unchecked-hash . \
    && find . -name '*.py' -delete \
    && find /delivered -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +

# Set permissions and modification times explicitly, so that they do not depend on the checkout. OpenSSL finds the
# public CAs, for `rediss://` and `--ca system`, at cert.pem; their package would also install the openssl command.
COPY deploy/docker deploy/docker
RUN install -D -m 0644 -t /image/etc/fastkv deploy/docker/*.yaml \
    && install -D -m 0755 deploy/docker/healthcheck /image/usr/local/bin/fastkv-healthcheck \
    && install -m 0755 deploy/docker/fastkv /image/usr/local/bin/fastkv \
    && install -D -m 0644 -t /image/usr/local/lib/fastkv deploy/docker/check_imports.py \
    && install -D -m 0644 /etc/ssl/certs/ca-certificates.crt /image/usr/lib/ssl/cert.pem \
    && find /image -exec touch --date="@$SOURCE_DATE_EPOCH" {} +

FROM debian:trixie-slim

ARG SOURCE_DATE_EPOCH=1767225600

# Install the libraries of Python and of the etcd port, and create an unprivileged user and its data directory.
# Installation leftovers are removed in the same step, because a later layer cannot shrink the image. Group 0 may write
# the data directory, because OpenShift and `docker run --user UID` run an arbitrary user in that group.
RUN touch /started \
    && apt-get update \
    && apt-get install -y --no-install-recommends libffi8 libnghttp2-14 libsqlite3-0 libssl3t64 \
    && groupadd --gid 10001 fastkv \
    && useradd --uid 10001 --gid fastkv --home-dir /var/lib/fastkv --no-create-home --no-log-init \
       --shell /usr/sbin/nologin fastkv \
    && install -d -o fastkv -g 0 -m 0770 /var/lib/fastkv /var/lib/fastkv/certs \
    && find /usr/share/doc \( -type f -o -type l \) ! -name copyright -delete \
    && rm -rf /var/lib/apt/lists/* /var/cache/* /tmp/* /usr/share/man/* \
    && find /var/log -type f -exec truncate --size=0 {} + \
    && find /etc /tmp /usr /var -newer /started ! -path /etc/hosts ! -path /etc/hostname ! -path /etc/resolv.conf \
       -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} + \
    && rm /started

# Copy whole trees to /, because a directory that COPY creates implicitly gets the build's timestamp.
COPY --from=build /delivered/ /
COPY --from=build /image/ /

# Fail the build if fastkv needs something that was removed above.
RUN /usr/local/lib/fastkv/bin/python -B /usr/local/lib/fastkv/check_imports.py

# PATH finds the wrapper from deploy/docker first, which runs the real command. Output is unbuffered so that log lines
# appear immediately. Bytecode writing is off because the user has no permission to write it.
ENV PATH=/usr/local/bin:/usr/local/lib/fastkv/bin:$PATH \
    PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1 KV_DATA_DIR=/var/lib/fastkv

# A number, because the kubelet cannot verify runAsNonRoot for a name.
USER 10001
WORKDIR /var/lib/fastkv
VOLUME /var/lib/fastkv
# HTTP, the binary protocol, Redis, Sentinel, the Redis Cluster protocol and etcd.
EXPOSE 8081 9001 6379 26379 7000 2379
STOPSIGNAL SIGTERM

# Check liveness, not readiness: orchestrators restart unhealthy containers, and restarting a node that is waiting for
# its peers does not help. The start period is long because a node may have a long log to read.
HEALTHCHECK --interval=2s --timeout=3s --retries=5 --start-period=300s CMD ["fastkv-healthcheck"]

ENTRYPOINT ["fastkv"]
CMD ["serve"]
