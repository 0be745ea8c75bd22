// private-paths.js PORT: an Express application with default settings, for mosn/path_spellings.py.
const app = require("express")();

app.use(["/admin", "/graphql"], (_request, response) => response.send("private"));
app.use("/public", (request, response) => response.send(request.originalUrl));
app.listen(Number(process.argv[2]), "127.0.0.1");
