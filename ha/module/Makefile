# Builds kube_flask.so for one major version of PostgreSQL: make HEADERS=/usr/include/postgresql/17/server OUT=/tmp
# PGXS is not used, because Debian's would need clang and LLVM, and conda-forge's its own compiler.
CFLAGS = -O2 -s -D_FORTIFY_SOURCE=3
# PostgreSQL's headers need the first three.
REQUIRED = -D_GNU_SOURCE -fno-strict-aliasing -fwrapv -std=gnu23 -fPIC -shared -fvisibility=hidden \
	-fstack-protector-strong -Wl,-z,relro,-z,now -Wall -Wextra -Wno-unused-parameter

$(OUT)/kube_flask.so: $(wildcard *.c *.h)
	$(CC) $(REQUIRED) $(CFLAGS) $(HEADERS:%=-isystem %) -o $@ $(filter %.c,$^)
