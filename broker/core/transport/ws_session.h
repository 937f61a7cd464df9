#pragma once
/* ws_session.h - the call-back of all WebSocket connections. Thread: their worker. */
#include <libwebsockets.h>

/* Everything libwebsockets tells of a connection; the protocols of each door name it. */
int ws_session_event(struct lws *wsi, enum lws_callback_reasons reason, void *user, void *in, size_t len);
