package com.diwan.interop;

import javax.ws.rs.Consumes;
import javax.ws.rs.DELETE;
import javax.ws.rs.GET;
import javax.ws.rs.POST;
import javax.ws.rs.PUT;
import javax.ws.rs.Path;
import javax.ws.rs.PathParam;
import javax.ws.rs.Produces;
import javax.ws.rs.QueryParam;

/** A service of SOFARPC's REST binding. */
@Path("/menu")
@Consumes("application/json;charset=UTF-8")
@Produces("application/json;charset=UTF-8")
public interface Menu {
    /** Returns the sample with that number, renamed if a name is given. A negative number has no dish. */
    @GET
    @Path("/dishes/{number}")
    Dish find(@PathParam("number") int number, @QueryParam("name") String name);

    /** Responds as {@link Kitchen#remake} does. */
    @POST
    @Path("/dishes")
    Dish remake(Dish dish);

    /** Returns "KEY=TEXT". */
    @PUT
    @Path("/notes/{key}")
    String note(@PathParam("key") String key, String text);

    /** Fails with the message "sold out" if the number is negative. */
    @DELETE
    @Path("/dishes/{number}")
    void remove(@PathParam("number") int number);
}
