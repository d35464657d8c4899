"""The console: a web interface for inspecting and administering a cluster.

The console's server is an ordinary Kafka client that uses the same functions as the command line. It therefore works
with any cluster, and users have the same permissions as on the Kafka listener.

**To add a page** named "groups":

1. In ``raylog/console/api/groups.py``, define ``PAGE = Page(name="groups", title="Groups", order=30)``. This adds the
   page to the navigation.
2. Add handlers there: ``@handles("GET", "/groups/{group}")`` above ``def group(request: ApiRequest) -> Any``. A handler
   may block, returns a JSON-serialisable value, and raises the same errors as the commands. A generator streams its
   values. Changes must use POST or DELETE. ``request.cluster`` has the user's credentials, and ``request.cache`` caches
   expensive results. List each route in ``tests/wire/test_console_rights.py``, with its response to a user who has no
   permissions.
3. Export ``show(view)`` from ``raylog/console/static/pages/groups.js``. ``view.path`` holds the path segments after
   ``/groups/``, ``view.live`` repeats a request while the page is visible, and ``lib/`` provides elements, tables,
   charts, dialogs and formatting.

Build elements and set their text only with ``h()`` and ``fill()``, which never parse text as HTML, and show control and
direction characters as escapes. Put styles in ``style.css``, because the content security policy forbids inline styles.
"""
