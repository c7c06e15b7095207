/*
 * other_pools.c
 *
 * Messages between the pgpool processes of different pooler pods.
 *
 * A cancel request arrives on a new connection, which may reach another pod
 * than the one that holds the session. So a pod asks all others to cancel
 * the statement.
 */
#include "config.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "pool.h"
#include "pool_config.h"
#include "protocol/relay.h"
#include "utils/pool_stream.h"

#define MAX_POOLS	32
#define TIMEOUT_MS	2000		/* the client waits for this long at most */

/*
 * A CancelRequest with one more word. The length tells it from a client's
 * request, so that the receiver does not forward it again.
 */
typedef struct
{
	CancelPacket request;
	int			action;			/* 0; a request with another value is ignored */
}			Message;

static int64
now_ms(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (int64) now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/*
 * Start a non-blocking connect to another pod. Return the socket, or -1 if
 * that fails or the address is this pod's own.
 */
static int
start_connect(struct addrinfo *pool)
{
	struct sockaddr_storage here;
	int			fd = socket(pool->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

	if (fd < 0)
		return -1;
	/* bind() succeeds only for this pod's own address */
	memcpy(&here, pool->ai_addr, pool->ai_addrlen);
	if (here.ss_family == AF_INET)
		((struct sockaddr_in *) &here)->sin_port = 0;
	else
		((struct sockaddr_in6 *) &here)->sin6_port = 0;
	if (bind(fd, (struct sockaddr *) &here, pool->ai_addrlen) == 0 ||
		(connect(fd, pool->ai_addr, pool->ai_addrlen) < 0 && errno != EINPROGRESS))
	{
		close(fd);
		return -1;
	}
	return fd;
}

/*
 * Send the message to each pod as soon as it is connected. Return true when
 * one confirms a cancel, and false when all have closed or the timeout
 * expires.
 */
static bool
send_and_wait(struct pollfd *pools, int count, Message * message)
{
	struct
	{
		int			size;
		Message		message;
	}			packet = {htonl(sizeof(packet)), *message};
	int64		until = now_ms() + TIMEOUT_MS;
	int			left = count;
	int			i;

	while (left > 0 && now_ms() < until)
	{
		if (poll(pools, count, Max(until - now_ms(), 0)) <= 0)
			continue;
		for (i = 0; i < count; i++)
		{
			char		answer;

			if (!pools[i].revents)
				continue;
			if (pools[i].events == POLLIN && recv(pools[i].fd, &answer, 1, 0) == 1)
				return true;
			if (pools[i].events == POLLOUT && send(pools[i].fd, &packet, sizeof(packet), MSG_NOSIGNAL) == sizeof(packet))
				pools[i].events = POLLIN;
			else
			{
				close(pools[i].fd);
				pools[i].fd = -1;
				left--;
			}
		}
	}
	return false;
}

/*
 * Forward a cancel request to every other address of all_pools. Return whether
 * a pod confirmed that it holds the session.
 */
bool
cancel_in_other_pools(CancelPacket * request)
{
	Message		message = {*request, 0};
	struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
	struct addrinfo *found;
	struct addrinfo *walk;
	struct pollfd pools[MAX_POOLS];
	int			count = 0;
	char		port[8];
	bool		done;
	int			i;

	snprintf(port, sizeof(port), "%d", pool_config->port);
	if (!*pool_config->all_pools || getaddrinfo(pool_config->all_pools, port, &hints, &found) != 0)
		return false;
	for (walk = found; walk && count < MAX_POOLS; walk = walk->ai_next)
	{
		pools[count].fd = start_connect(walk);
		pools[count].events = POLLOUT;
		count += pools[count].fd >= 0;
	}
	freeaddrinfo(found);

	done = send_and_wait(pools, count, &message);
	for (i = 0; i < count; i++)
		if (pools[i].fd >= 0)
			close(pools[i].fd);
	return done;
}

/*
 * Handle a message from another pod. Return false if the packet is a client's
 * own cancel request.
 */
bool
handle_other_pool(POOL_CONNECTION * pool, StartupPacket *sp)
{
	Message    *message = (Message *) sp->startup_packet;

	if (sp->len != sizeof(Message))
		return false;
	if (message->action == 0 && cancel_request(&message->request))
		/* confirm, so that the sender stops waiting for the other pods */
		pool_write_and_flush_noerror(pool, "Y", 1);
	return true;
}
