/** Runs Vite's development server, which loads the handler as frameworks load their routes. */
import { createServer } from "vite";

const { PORT, HOST } = process.env;
const route = {
  name: "route",
  configureServer(vite) {
    vite.middlewares.use("/api", async (request, response) => {
      const { handle } = await vite.ssrLoadModule("/vite/handler.mjs");
      await handle(request, response);
    });
  },
};
const server = { host: HOST, port: Number(PORT), strictPort: true };
await (await createServer({ server, plugins: [route] })).listen();
console.log("Listening");
