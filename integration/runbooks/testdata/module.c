// A Redis module that does nothing. Like any other, it refuses to be loaded twice.
// It needs no header, because a context begins with the function that looks up the API.
int RedisModule_OnLoad(void **ctx) {
	int (*look_up)(const char *, void *) = ctx[0];
	int (*is_loaded)(const char *);
	void (*describe)(void *, const char *, int, int);
	if (look_up("RedisModule_IsModuleNameBusy", &is_loaded) || look_up("RedisModule_SetModuleAttribs", &describe) ||
	    is_loaded("bundled"))
		return 1;
	describe(ctx, "bundled", 1, 1);
	return 0;
}
